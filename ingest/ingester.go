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
	"github.com/muster-metrics/muster/tsdb/memory"
)

// Ingester accepts writes, sends each replica its share, and stores the shares that other nodes
// send. It is usable as soon as New returns; Run performs background maintenance.
type Ingester struct {
	cfg    Config
	ensure Ensurer
	tracer tracing.Tracer

	// Account holds the statistics of the writes that this node has received.
	Account *account.Account
	// Rates enforces the tenants' rate limits.
	Rates *rate.Limiter

	fence     *view.Fence
	admission *admit.Admission
	replica   *replica.Replica
	writer    *quorum.Writer
	standbys  *ha.Filter

	tenantRequests singleflight.Group // deduplicates concurrent tenant creations
	creating       chan struct{}      // semaphore that limits concurrent tenant creations
	ageRequests    singleflight.Group // deduplicates calls of Config.AcceptSampleAge
	renewals       chan time.Duration // passes sample ages to Run, which asks the cluster to keep accepting samples that old before its permission expires
	metadata       *metadataCache     // recently stored metadata
	written        writtenCache
	records        recordWrites
	arrivals       arrivalClock

	life context.Context // cancelled by Close
	end  context.CancelFunc
}

// New returns an Ingester that has no view of the cluster yet. The ensure argument may be nil if
// writes create no tenants. The logger and the registerer may be nil too.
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
		Throttles: i.admission.Memory.Throttles, Refused: cfg.Refused, Tracer: i.tracer,
	}, reg)
	i.writer = quorum.New(quorum.Config{
		Views: i.fence, Store: i.replica.Store, Dialer: dialer, Missed: cfg.Missed, NewSeries: i.Rates.ChargeNewSeries, Tracer: i.tracer,
		Peers:         peer.Config{Streams: cfg.PeerStreams, MaxBytes: cfg.PeerBytes, TotalBytes: memory.PeerQueues.Of(cfg.MemoryBudget), MaxAge: cfg.PeerAge, MinInterval: cfg.MinInterval},
		QuorumTimeout: cfg.QuorumTimeout, CloseWait: cfg.CloseWait,
	}, reg)
	i.standbys = ha.New(ha.Config{Views: i.fence, Ask: i.writer.Ask, Commit: cfg.ChooseSenders, CommitTimeout: 2 * cfg.CommitTimeout, Now: cfg.Now, Log: log})
	return i
}

// SetView sets the current view of the cluster. It ignores a view that is older than the current
// one.
func (i *Ingester) SetView(v *view.View) { i.fence.Set(v) }

// Announced returns the revision of the cluster state that this node reports in its heartbeats. All
// appends of shares that were admitted under an older revision have finished. It returns 0 before
// the first call of SetView.
func (i *Ingester) Announced() uint64 { return i.fence.Announced() }

// MemoryShortage returns the current or last period in which all writes were refused for lack of memory, or nil.
func (i *Ingester) MemoryShortage() *admit.Shortage { return i.admission.Memory.LastShortage() }

// ServeWrite serves a remote write request of an authenticated tenant.
func (i *Ingester) ServeWrite(w http.ResponseWriter, r *http.Request, tenant string) {
	i.serve(w, r, tenant, bodyFormatOf)
}

// ServeOTLP serves an OTLP metrics request of an authenticated tenant.
func (i *Ingester) ServeOTLP(w http.ResponseWriter, r *http.Request, tenant string) {
	e := &otlpRequest{warnings: i.Account.OTLPWarnings}
	i.serve(w, r, tenant, e.bodyFormat)
}

// ServeText serves a write in Prometheus' text format or OpenMetrics of an authenticated tenant.
func (i *Ingester) ServeText(w http.ResponseWriter, r *http.Request, tenant string) {
	i.serve(w, r, tenant, textBodyFormat)
}

// RegisterReplication registers the gRPC service that stores shares from other nodes. The caller
// must ensure that only members can reach it.
func (i *Ingester) RegisterReplication(s grpc.ServiceRegistrar) {
	peer.Register(s, i.life.Done(), i.replica.Receive)
}

// Run performs background maintenance until ctx is done. It monitors the memory budget, commits the
// preferred senders of HA groups, drops the state of removed stores and tenants, and logs refused
// writes.
func (i *Ingester) Run(ctx context.Context) error {
	var watch sync.WaitGroup
	defer watch.Wait()
	watch.Go(func() { i.admission.Memory.Run(ctx) })
	watch.Go(func() { i.standbys.Run(ctx) })
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	logTick := time.NewTicker(max(account.LogInterval, i.cfg.MinInterval))
	defer logTick.Stop()
	for {
		select {
		case <-tick.C:
			i.sweep()
		case <-logTick.C:
			i.Account.Log()
		case age := <-i.renewals:
			_ = i.acceptAge(ctx, age) // on failure, a later write with old samples triggers another attempt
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
	i.records.sweep()
}

// Close closes the streams to peers and waits for running appends. Close the servers that use the
// Ingester first.
func (i *Ingester) Close() {
	i.end()
	i.writer.Close()
	i.records.close()
}
