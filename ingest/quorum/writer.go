package quorum

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-metrics/muster/ingest/peer"
	"github.com/muster-metrics/muster/ingest/tracing"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// Config is what a Writer works with. All fields but Tracer are required.
type Config struct {
	Views *view.Fence
	// Store stores a share on this node.
	Store func(ctx context.Context, s *peerpb.Share, own bool) *peerpb.ShareResult
	// Peers bounds what is queued for the other members. The shares that wait for this node's storage
	// after their writes were answered have the bounds of one peer.
	Peers  peer.Config
	Dialer peer.Dialer
	// QuorumTimeout is how long a write waits for its quorum, and CloseWait how long Close waits for shares
	// to begin.
	QuorumTimeout, CloseWait time.Duration
	// Missed records the times of samples that did not reach a store.
	Missed *Missed
	// NewSeries is called when a tenant has that many new series.
	NewSeries func(tenant string, incarnation uint64, series float64)
	Tracer    tracing.Tracer
}

// Writer sends batches to the replicas of their series and waits for a quorum.
type Writer struct {
	cfg      Config
	metrics  *metrics
	peers    *peer.Sender
	ownBytes atomic.Int64 // shares that wait for this node's storage after their writes were answered
	// Starts remembers the start timestamps that all replicas have.
	Starts StartCache

	life context.Context // ends with Close
	end  context.CancelFunc
	// startCtx ends when Close no longer waits for shares that have not begun.
	startCtx    context.Context
	cancelStart context.CancelFunc

	mu     sync.Mutex
	closed bool
	work   sync.WaitGroup // appends that outlive their requests
}

var errUnknownStore = errors.New("unknown store")

// New returns a Writer; reg may be nil.
func New(cfg Config, reg prometheus.Registerer) *Writer {
	q := &Writer{cfg: cfg, metrics: newMetrics(reg)}
	q.life, q.end = context.WithCancel(context.Background())
	q.startCtx, q.cancelStart = context.WithCancel(context.Background())
	q.peers = peer.NewSender(q.life, cfg.Peers, cfg.Dialer)
	return q
}

// Forget forgets the stores that are no longer known.
func (q *Writer) Forget(known func(ring.Store) bool) {
	q.peers.Forget(known)
	q.cfg.Missed.forget(known)
}

// goBackground runs f in a goroutine that Close waits for; false after Close.
func (q *Writer) goBackground(f func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	q.work.Go(f)
	return true
}

// Close ends the streams to the peers and waits for what is being stored. Shares that still
// wait for this node's storage get CloseWait to begin. Their writes have a quorum, but this
// node would lack their samples.
func (q *Writer) Close() {
	defer q.cancelStart()
	defer time.AfterFunc(q.cfg.CloseWait, q.cancelStart).Stop()
	q.end()
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.peers.Close()
	q.work.Wait()
}

// sendShare sends a share to its store, which may be this node's own. done takes the only answer,
// perhaps after that to the write, and reports whether that is still open. If the store may lack samples then, their times are noted. Call
// abandon, if it is not nil, at the end of the write.
func (q *Writer) sendShare(ctx context.Context, v *view.View, s *share, m *peerpb.Share, done func(shareReply) bool) (abandon func()) {
	who, ok := v.Store(s.store)
	if !ok {
		s.buf.Release()
		done(shareReply{share: s, who: fmt.Sprintf("store %d", s.store), err: fmt.Errorf("store %d: %w", s.store, errUnknownStore)})
		return nil
	}
	m.Store = who.ID[:]
	ctx, end := q.cfg.Tracer.Share(ctx, who.Node, m)
	answered := func(a peer.Answer) {
		if !wellFormed(a.Result, s.samples) {
			a = peer.Answer{Err: fmt.Errorf("%s: malformed answer", who.Node)}
		}
		if end != nil {
			end(a.Result, a.Err)
		}
		q.chargeNewSeries(v, m, a.Result)
		r := shareReply{share: s, who: who.Node, res: a.Result, err: a.Err}
		if open := done(r); open && r.behind() || m.Question {
			return // the write sends it again or notes it, or it has no samples
		}
		if q.metrics.missed(r) > 0 {
			q.cfg.Missed.note(s.store, s.frames)
		}
	}
	if s.store != v.Self {
		q.metrics.sentShares.Inc()
		return q.peers.Send(peer.Request{
			Store: s.store, Node: who.Node, Share: m, Frames: s.frames, Buffer: s.buf,
			Done: func(a peer.Answer) {
				q.metrics.forwarded(a)
				answered(a)
			},
		})
	}
	m.Frames = s.frames
	// The append continues after the others have formed the quorum.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), q.cfg.Peers.MaxAge)
	hurried := context.AfterFunc(q.startCtx, cancel)
	finish := func(a peer.Answer) {
		hurried()
		cancel()
		answered(a)
		s.buf.Release()
	}
	if !q.goBackground(func() { finish(peer.Answer{Result: q.cfg.Store(ctx, m, true)}) }) {
		finish(peer.Answer{Err: peer.ErrClosed})
	}
	return func() {
		if ctx.Err() != nil {
			return
		}
		// This storage may hang while the others make the quorum, so only so much waits for it.
		size := int64(len(s.frames) + len(m.Uncounted))
		context.AfterFunc(ctx, func() { q.ownBytes.Add(-size) })
		if q.ownBytes.Add(size) > q.cfg.Peers.MaxBytes {
			cancel()
		}
	}
}

// chargeNewSeries charges the tenant for new series that a replica reports. The other replicas
// report them too, so the number is divided by that of the replicas.
func (q *Writer) chargeNewSeries(v *view.View, m *peerpb.Share, res *peerpb.ShareResult) {
	if res.GetBorn() == 0 {
		return
	}
	if r := v.Ring(m.Ring); r != nil && r.Table != nil {
		copies := max(r.Table.At(0).Replicas.Len(), 1)
		q.cfg.NewSeries(m.Tenant, m.Incarnation, float64(res.GetBorn())/float64(copies))
	}
}

// wellFormed reports whether the outcomes of an answer are in ascending order and within the share.
func wellFormed(res *peerpb.ShareResult, samples int) bool {
	last := -1
	for _, o := range res.GetOutcomes() {
		if int(o.Index) <= last || int(o.Index) >= samples {
			return false
		}
		last = int(o.Index)
	}
	return true
}

// metrics about what is sent to replicas.
type metrics struct {
	sentShares      prometheus.Counter
	forwards        *prometheus.CounterVec
	reroutedSeries  prometheus.Counter
	limitConflicts  prometheus.Counter
	uncountedSeries prometheus.Counter
	missedSamples   *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m, f := &metrics{}, promauto.With(reg)
	m.sentShares = f.NewCounter(prometheus.CounterOpts{
		Name: "muster_ingest_shares_sent_total", Help: "Shares sent to peers.",
	})
	m.forwards = f.NewCounterVec(prometheus.CounterOpts{
		Name: "thanos_receive_forward_requests_total", Help: "Shares answered by peers, by result.",
	}, []string{"result"})
	m.reroutedSeries = f.NewCounter(prometheus.CounterOpts{
		Name: "muster_ingest_rerouted_series_total", Help: "Series routed again after a replica had seen a newer table.",
	})
	m.limitConflicts = f.NewCounter(prometheus.CounterOpts{
		Name: "muster_ingest_appealed_series_total", Help: "Series sent again because one replica had stored them, another was at its limit of series, and the rest did not answer.",
	})
	m.uncountedSeries = f.NewCounter(prometheus.CounterOpts{
		Name: "muster_ingest_disowned_series_total", Help: "Series that most replicas refused as too many, and that one had stored: it was told not to count them.",
	})
	m.missedSamples = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_peer_missed_samples_total", Help: "Samples that a replica missed, by what became of them: dropped (it has to fetch them).",
	}, []string{"outcome"})
	return m
}

func (m *metrics) forwarded(a peer.Answer) {
	if a.Err != nil || a.Result.Status != peerpb.Status_DONE {
		m.forwards.WithLabelValues("error").Inc()
		return
	}
	m.forwards.WithLabelValues("success").Inc()
}

// missed counts and returns how many samples a store may lack after the answer to their share. What
// is stale or over the limit, the store remembers itself; what else it refuses for good, it does not lack.
func (m *metrics) missed(r shareReply) (lost int) {
	switch {
	case r.err == nil && r.res.Status == peerpb.Status_STALE:
	case r.err != nil || r.res.Status != peerpb.Status_DONE:
		lost = r.share.samples
	default:
		for _, o := range r.res.Outcomes {
			if _, final := refusalClassOf(o.Outcome); !final && o.Outcome != peerpb.Outcome_STALE_SERIES {
				lost++
			}
		}
	}
	m.missedSamples.WithLabelValues("dropped").Add(float64(lost))
	return lost
}
