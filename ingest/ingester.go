package ingest

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/ha"
	"github.com/muster-metrics/muster/ingest/peer"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/rate"
	"github.com/muster-metrics/muster/ingest/replica"
	"github.com/muster-metrics/muster/ingest/tracing"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ring"
)

// Ingester accepts writes, sends each replica its share, and stores the shares that other
// nodes send. It works from New on; Run does its maintenance.
type Ingester struct {
	cfg    Config
	ensure Ensurer
	tracer tracing.Tracer

	// Account is what this node knows about the writes that came to it.
	Account *account.Account
	// Rates enforces the tenants' limits per second.
	Rates *rate.Limiter

	fence     *view.Fence
	admission *admit.Admission
	replica   *replica.Replica
	writer    *quorum.Writer
	standbys  *ha.Filter

	tenantRequests singleflight.Group // creations of tenants
	creating       chan struct{}      // semaphore for them
	ageRequests    singleflight.Group // calls of Config.AcceptSampleAge
	renewals       chan time.Duration // sample ages that Run asks for again
	metadata       *metadataCache     // stored lately

	life context.Context // ends with Close
	end  context.CancelFunc
}

// New returns an Ingester that has no view yet. ensure may be nil if writes create no tenants;
// log and reg may be nil.
func New(cfg Config, storage replica.Storage, dialer peer.Dialer, ensure Ensurer, log *slog.Logger, reg prometheus.Registerer) *Ingester {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	cfg = cfg.withDefaults()
	i := &Ingester{
		cfg: cfg, ensure: ensure, tracer: tracing.Tracer{Tracer: cfg.Tracer}, Rates: rate.New(cfg.Now, cfg.RequestHeartbeat),
		fence: view.NewFence(cfg.PreviousViewWait, cfg.RequestHeartbeat, reg), admission: admit.New(cfg.Config, log, reg),
		creating: make(chan struct{}, maxCreating), renewals: make(chan time.Duration, 1), metadata: newMetadataCache(),
	}
	i.life, i.end = context.WithCancel(context.Background())
	i.Account = account.New(account.Config{Now: cfg.Now, Log: log, Offered: i.Rates.Measured}, reg)
	i.replica = replica.New(replica.Config{
		Storage: storage, Views: i.fence, MaxAge: cfg.PeerAge, Overloaded: i.admission.Memory.RefusesShares, Room: i.admission.Shares,
		Refused: cfg.Refused, Tracer: i.tracer,
	}, reg)
	i.writer = quorum.New(quorum.Config{
		Views: i.fence, Store: i.replica.Store, Dialer: dialer, Missed: cfg.Missed, NewSeries: i.Rates.ChargeNewSeries, Tracer: i.tracer,
		Peers:         peer.Config{Streams: cfg.PeerStreams, MaxBytes: cfg.PeerBytes, TotalBytes: cfg.MemoryBudget / 4, MaxAge: cfg.PeerAge, MinInterval: cfg.MinInterval},
		QuorumTimeout: cfg.QuorumTimeout, CloseWait: cfg.CloseWait,
	}, reg)
	i.standbys = ha.New(ha.Config{Views: i.fence, Ask: i.writer.Ask, Commit: cfg.ChooseSenders, CommitTimeout: 2 * cfg.CommitTimeout, Now: cfg.Now, Log: log})
	return i
}

// SetView sets the view to work by. It ignores a view that is older than the present one.
func (i *Ingester) SetView(v *view.View) { i.fence.Set(v) }

// Announced returns the revision that this node announces in its heartbeats: no share that it
// admitted under an older one is still being stored. It is 0 before the first view.
func (i *Ingester) Announced() uint64 { return i.fence.Announced() }

// ServeWrite serves a remote write request of an authenticated tenant.
func (i *Ingester) ServeWrite(w http.ResponseWriter, r *http.Request, tenant string) {
	i.serve(w, r, tenant, bodyFormatOf)
}

// ServeOTLP serves OTLP metrics of an authenticated tenant.
func (i *Ingester) ServeOTLP(w http.ResponseWriter, r *http.Request, tenant string) {
	e := &otlpRequest{warnings: i.Account.OTLPWarnings}
	i.serve(w, r, tenant, e.bodyFormat)
}

// RegisterReplication registers the service that stores the shares of the other nodes. The
// caller makes sure that only members reach it.
func (i *Ingester) RegisterReplication(s grpc.ServiceRegistrar) {
	peer.Register(s, i.life.Done(), i.replica.Receive)
}

// Run does the maintenance until ctx ends: it watches the memory budget, commits who is preferred, forgets stores and
// tenants that are gone, and logs refused writes.
func (i *Ingester) Run(ctx context.Context) error {
	var watch sync.WaitGroup
	defer watch.Wait()
	watch.Go(func() { i.admission.Memory.Run(ctx) })
	watch.Go(func() { i.standbys.Run(ctx) })
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	tell := time.NewTicker(max(account.LogInterval, i.cfg.MinInterval))
	defer tell.Stop()
	for {
		select {
		case <-tick.C:
			i.sweep()
		case <-tell.C:
			i.Account.Log()
		case age := <-i.renewals:
			_ = i.acceptAge(ctx, age) // a later write tries again
		case <-ctx.Done():
			return nil
		}
	}
}

func (i *Ingester) sweep() {
	v := i.fence.Latest()
	if v == nil {
		return
	}
	i.writer.Forget(func(st ring.Store) bool { _, ok := v.Store(st); return ok })
	i.Account.Sweep(v.Knows)
	i.Rates.Sweep(v.Knows)
	now := v.Now(i.cfg.Now())
	i.replica.Sweep(v, now)
	i.standbys.Sweep(now)
}

// Close ends the streams to the peers and waits for what is being stored. Close the servers in front of the
// Ingester first.
func (i *Ingester) Close() {
	i.end()
	i.writer.Close()
}
