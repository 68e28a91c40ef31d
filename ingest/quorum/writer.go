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
	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/tracing"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// Config holds the dependencies and limits of a Writer. All fields except Tracer are required.
type Config struct {
	Views *view.Fence
	// Store stores a share on this node.
	Store func(ctx context.Context, s *peerpb.Share, own bool) *peerpb.ShareResult
	// Peers limits the shares queued for other members. The limits of one peer also apply to the
	// shares that still wait for the local storage after their writes have completed.
	Peers  peer.Config
	Dialer peer.Dialer
	// QuorumTimeout is how long a write waits for its quorum. CloseWait is how long Close waits for
	// the local storage to start appending queued shares.
	QuorumTimeout, CloseWait time.Duration
	// Missed records the timestamps of samples that did not reach a store, so that they can be
	// repaired later.
	Missed *Missed
	// NewSeries is called with the number of series that a write has created for a tenant.
	NewSeries func(tenant string, incarnation uint64, series float64)
	Tracer    tracing.Tracer
}

// Writer sends batches to the replicas of their series and waits for a quorum.
type Writer struct {
	cfg      Config
	metrics  *metrics
	peers    *peer.Sender
	ownBytes atomic.Int64 // size of the shares of completed writes that still wait for the local storage
	// Starts caches the start timestamps that all replicas have stored.
	Starts StartCache
	full   fullTenants

	congestion congestion
	witness    witness

	life context.Context // cancelled by Close
	end  context.CancelFunc
	// startCtx is cancelled when Close stops waiting for appends that have not started.
	startCtx    context.Context
	cancelStart context.CancelFunc

	mu     sync.Mutex
	closed bool
	work   *pool.Workers // appends to the local storage, which may continue after their requests have ended
}

var errUnknownStore = errors.New("unknown store")

// New returns a Writer; reg may be nil.
func New(cfg Config, reg prometheus.Registerer) *Writer {
	q := &Writer{cfg: cfg, metrics: newMetrics(reg), work: pool.NewWorkers()}
	q.congestion = congestion{timeout: cfg.QuorumTimeout, flows: map[flowKey]*flow{}}
	q.life, q.end = context.WithCancel(context.Background())
	q.startCtx, q.cancelStart = context.WithCancel(context.Background())
	q.peers = peer.NewSender(q.life, cfg.Peers, cfg.Dialer)
	return q
}

// Forget drops the streams to stores that are no longer known, and the records of the samples that
// those stores have missed.
func (q *Writer) Forget(known func(ring.Store) bool) {
	q.peers.Forget(known)
	q.cfg.Missed.forget(known)
}

// goBackground runs f in a goroutine that Close waits for. After Close it returns false without
// running f.
func (q *Writer) goBackground(f func()) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return false
	}
	q.work.Go(f)
	return true
}

// Close closes the streams to peers and waits for running appends. Shares that are still queued for
// the local storage get CloseWait to start: their writes have a quorum, but this node would
// otherwise miss their samples.
func (q *Writer) Close() {
	defer q.cancelStart()
	defer time.AfterFunc(q.cfg.CloseWait, q.cancelStart).Stop()
	q.end()
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.peers.Close()
	q.work.Close()
}

// sendShare sends a share to its store, which may be on this node. The done callback is called once
// with the result, possibly after the write has completed, and reports whether the write takes
// care of it. If the store may be missing samples, their timestamps are recorded in Config.Missed.
// If the returned function is not nil, call it when the write completes.
func (q *Writer) sendShare(ctx context.Context, v *view.View, s *share, m *peerpb.Share, packer *peer.Packer, done func(shareReply) bool) (abandon func()) {
	who, ok := v.Store(s.store)
	if !ok {
		s.buf.Release()
		done(shareReply{share: s, who: fmt.Sprintf("store %d", s.store), err: fmt.Errorf("store %d: %w", s.store, errUnknownStore)})
		return nil
	}
	m.Store = who.ID[:]
	ctx, end := q.cfg.Tracer.Share(ctx, who.Node, m)
	answered := func(a peer.Answer, frames func() []byte) {
		if !wellFormed(a.Result, s.samples) {
			a.Result, a.Err = nil, fmt.Errorf("%s: malformed response", who.Node)
		}
		if end != nil {
			end(a.Result, a.Err)
		}
		q.chargeNewSeries(v, m, a.Result)
		r := shareReply{share: s, who: who.Node, res: a.Result, err: a.Err}
		if open := done(r); open && (r.behind() || r.isThrottled()) || m.Question {
			return // the write decides about the repair, or this is only a query for HA duplicates
		}
		if q.metrics.missed(r) > 0 {
			q.cfg.Missed.note(s.store, frames())
		}
	}
	if s.store != v.Self {
		q.metrics.sentShares.Inc()
		frames, buf := s.frames, s.buf
		s.frames, s.buf = nil, nil
		return q.peers.Send(peer.Request{
			Store: s.store, Node: who.Node, Share: m, Frames: frames, Buffer: buf, Packer: packer,
			Done: func(a peer.Answer) {
				q.metrics.forwarded(a)
				if !m.Question {
					q.witness.note(v, a.Result)
				}
				answered(a, a.Frames)
			},
		})
	}
	m.Frames = s.frames
	// The local append continues after the other replicas have formed a quorum.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), q.cfg.Peers.MaxAge)
	stopCancel := context.AfterFunc(q.startCtx, cancel)
	finish := func(a peer.Answer) {
		stopCancel()
		cancel()
		answered(a, func() []byte { return s.frames })
		s.buf.Release()
	}
	if !q.goBackground(func() { finish(peer.Answer{Result: q.cfg.Store(ctx, m, true)}) }) {
		finish(peer.Answer{Err: peer.ErrClosed})
	}
	return func() {
		if ctx.Err() != nil {
			return
		}
		// The local storage may hang while other replicas form the quorum, so limit the bytes that
		// wait for it.
		size := int64(len(s.frames) + len(m.Uncounted))
		context.AfterFunc(ctx, func() { q.ownBytes.Add(-size) })
		if q.ownBytes.Add(size) > q.cfg.Peers.MaxBytes {
			cancel()
		}
	}
}

// chargeNewSeries charges the new series that a replica reports against the tenant's rate limit.
// Every replica reports them, so the count is divided by the number of replicas.
func (q *Writer) chargeNewSeries(v *view.View, m *peerpb.Share, res *peerpb.ShareResult) {
	if res.GetBorn() == 0 {
		return
	}
	if r := v.Ring(m.Ring); r != nil && r.Table != nil {
		copies := max(r.Table.At(0).Replicas.Len(), 1)
		q.cfg.NewSeries(m.Tenant, m.Incarnation, float64(res.GetBorn())/float64(copies))
	}
}

// wellFormed reports whether the sample indexes in a response are ascending and within the share.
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

// metrics holds the metrics about shares sent to replicas.
type metrics struct {
	sentShares      prometheus.Counter
	forwards        *prometheus.CounterVec
	reroutedSeries  prometheus.Counter
	limitConflicts  prometheus.Counter
	uncountedSeries prometheus.Counter
	missedSamples   prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m, f := &metrics{}, promauto.With(reg)
	m.sentShares = f.NewCounter(prometheus.CounterOpts{
		Name: "muster_ingest_shares_sent_total", Help: "Shares (per-replica parts of writes) sent to other nodes.",
	})
	m.forwards = f.NewCounterVec(prometheus.CounterOpts{
		Name: "thanos_receive_forward_requests_total", Help: "Completed replication requests to other nodes, by result.",
	}, []string{"result"})
	m.reroutedSeries = f.NewCounter(prometheus.CounterOpts{
		Name: "muster_ingest_rerouted_series_total", Help: "Series that were rerouted because a replica had a newer slot table.",
	})
	m.limitConflicts = f.NewCounter(prometheus.CounterOpts{
		Name: "muster_ingest_appealed_series_total", Help: "Series that were resent because one replica had stored them, another was at its series limit, and the rest did not respond.",
	})
	m.uncountedSeries = f.NewCounter(prometheus.CounterOpts{
		Name: "muster_ingest_disowned_series_total", Help: "Series that were refused because of the series limit although one replica had stored them, and were then removed from its series count.",
	})
	m.missedSamples = f.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_ingest_peer_missed_samples_total", Help: "Samples that did not reach a replica, by outcome: dropped (the replica has to fetch them from other replicas).",
	}, []string{"outcome"}).WithLabelValues("dropped")
	return m
}

func (m *metrics) forwarded(a peer.Answer) {
	if a.Err != nil || a.Result.Status != peerpb.Status_DONE {
		m.forwards.WithLabelValues("error").Inc()
		return
	}
	m.forwards.WithLabelValues("success").Inc()
}

// missed counts and returns the number of samples that a store may be missing, given the result of
// their share. It excludes samples that were refused permanently or because their slot has moved:
// the store itself records those that it refused for a moved slot or the series limit, and the rest
// need no repair.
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
	m.missedSamples.Add(float64(lost))
	return lost
}
