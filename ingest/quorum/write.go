package quorum

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/peer"
	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

const (
	// maxRounds limits how often a series is routed within one write. A series is rerouted if a
	// replica has a newer slot table than the coordinator, or if replicas disagree about the series
	// limit.
	maxRounds = 4
)

// Request is a batch to write.
type Request struct {
	ID     string // tenant ID
	Tenant view.Tenant
	View   *view.View
	Batch  *wire.Batch
	Frames *pool.Buffer // buffer that holds Batch.Frames; each share retains its own reference
	// MayBeStored is true if the request may be a retry, so that replicas may already have the
	// samples.
	MayBeStored bool
	// Deferred, if set, means that nothing is sent and the sender is asked to retry all samples,
	// with this error as the reason.
	Deferred error
	// Senders holds the HA sender ID of each series, or a single ID for all series. An ID of 0, or
	// an empty slice, means no HA sender.
	Senders []uint32
	// Exempt is true if the series must be stored even beyond the tenant's series limit.
	Exempt bool
	// Active, if not nil, is like Exempt for each series.
	Active []bool
	// Bound is true if the sender's token has labels, so that the response must not describe other series.
	Bound bool
}

// write sends one batch to its replicas and collects their responses.
type write struct {
	Request
	writer *Writer
	// replicated is true if another replica has stored every series that is being sent,
	// so that the series limit does not apply.
	replicated bool
	question   bool // whether this only queries for HA duplicates; see Writer.Ask, which also explains dueBefore
	dueBefore  int64
	findActive bool   // whether the question asks for active series instead
	findSince  int64  // see Share.find_since_ms
	active     []bool // by series, whether it is known to be active; nil until the former replicas are asked
	quorum     *tracker
	replies    *replyQueue
	packer     peer.Packer
	// abandon holds the functions to call when the write completes. They mark its
	// outstanding shares as no longer awaited; only a limited amount of such shares may stay queued
	// for a peer or for the local storage.
	abandon []func()
	// failures counts the reasons why replicas did not store samples, for the response to the
	// sender.
	failures map[string]int
	// throttled holds the responses of the replicas that throttle the tenant.
	throttled []shareReply
	// held has, by series, the shares for this node that wait for another replica's response; see holdOwn.
	held map[uint32]*share
	// retried is true if the sender must retry the write. It is set before the replies are closed.
	retried bool
}

// shareReply is a replica's response to one share of a write.
type shareReply struct {
	share *share
	who   string
	res   *peerpb.ShareResult
	err   error
}

// Write sends a batch to its replicas, and returns when the result of every sample is known or the
// quorum timeout expires. Replicas that have not responded by then still receive and store their
// shares. While the replicas are overloaded, the batch first waits; see congestion.
func (q *Writer) Write(ctx context.Context, r Request) *account.Result {
	samples := r.Batch.Samples
	if r.Deferred != nil || samples == 0 {
		return q.write(ctx, r)
	}
	flow := flowOf(&r)
	if r.Deferred = q.congestion.enter(ctx, flow, samples); r.Deferred != nil {
		return q.write(ctx, r)
	}
	began, completed := time.Now(), 0
	defer func() { q.congestion.leave(flow, samples, completed, time.Since(began)) }()
	result := q.write(ctx, r)
	completed = samples - result.Deferred
	return result
}

func (q *Writer) write(ctx context.Context, r Request) *account.Result {
	w := &write{Request: r, writer: q, quorum: newTracker(r.Batch), replies: newReplyQueue(), failures: map[string]int{}}
	defer w.end()
	if r.Deferred != nil {
		w.failures[r.Deferred.Error()]++
		w.quorum.deferUndecided(nil)
		return w.result()
	}
	switch {
	case !r.Tenant.Limits.HasSeriesLimit():
	case r.Exempt:
		w.active = slices.Repeat([]bool{true}, len(r.Batch.Series))
	default:
		w.active = r.Active
	}
	w.send(ctx, r.View, r.Tenant, w.refuseNewIfFull(ctx), 0)
	w.await(ctx, q.cfg.QuorumTimeout)
	if w.resendMoved(ctx) {
		w.await(ctx, q.cfg.QuorumTimeout)
	}
	if w.resolveLimitConflicts(ctx) {
		w.await(ctx, limitConflictWait)
	}
	w.learnStarts()
	w.uncountRefused(ctx, q.cfg.Views.Latest())
	if w.replicated {
		w.quorum.refuseLimitConflicts()
	}
	w.quorum.refuseSettled()
	result := w.result()
	w.retried = result.Deferred > 0
	if w.retried && len(w.throttled) > 0 {
		result.SetThrottled()
	}
	return result
}

// end completes a write once the results of all samples are known. Replica responses
// that arrive later are no longer passed to the write.
func (w *write) end() {
	for _, r := range append(w.replies.close(), w.throttled...) {
		if !w.question && (r.behind() || r.isThrottled() && !w.retried) && w.writer.metrics.missed(r) > 0 {
			r.share.each(func(n uint32) { w.writer.cfg.Missed.note(r.share.store, w.Batch.Frame(w.Batch.Series[n])) })
		}
	}
	w.noteHeld()
	for _, abandon := range w.abandon {
		abandon()
	}
}

// await handles replica responses until the result of every sample is known or the timeout expires.
// Once only exemplars are undecided, it waits for at most lateVotesWait.
func (w *write) await(ctx context.Context, maxWait time.Duration) {
	timeout := time.NewTimer(maxWait)
	defer timeout.Stop()
	again := &rerouteQueue{write: w}
	defer again.stop()
	for shortened := false; w.quorum.undecided > 0; {
		changed := again.next()
		again.try(ctx)
		if w.quorum.undecided == 0 {
			return
		}
		select {
		case <-w.replies.wake:
			for _, r := range w.replies.take() {
				w.handleReply(ctx, r, again)
			}
			again.add(w.quorum.takeStale())
			if !shortened && w.quorum.awaitsExemplars() {
				shortened, maxWait = true, lateVotesWait
				timeout.Reset(maxWait)
			}
		case <-changed:
		case <-timeout.C:
			again.giveUp()
			w.failures[fmt.Sprintf("no quorum within %s", maxWait)]++
			w.quorum.deferUndecided(nil)
		case <-ctx.Done():
			w.quorum.deferUndecided(nil)
		}
	}
}

// send routes the series with the given batch indexes, or all series if the list is nil, and sends
// their shares.
func (w *write) send(ctx context.Context, v *view.View, t view.Tenant, which []uint32, round uint8) {
	r := v.RingOf(w.ID, t)
	if r == nil {
		w.failures["the tenant is not assigned to any ring"]++
		w.quorum.deferUndecided(which)
		return
	}
	p := route(r, ring.TenantHash(w.ID), t.Need(), w.Batch, which, w.Frames)
	w.quorum.openVotes(&p, round)
	if len(p.short) > 0 {
		w.failures[fmt.Sprintf("ring %s has fewer replicas than its quorum", r.Name)]++
	}
	w.sendShares(ctx, v, t, w.holdOwn(v, &p))
}

func (w *write) sendShares(ctx context.Context, v *view.View, t view.Tenant, all []share) {
	defer w.packer.Release()
	for k := range all {
		all[k].view, all[k].tenant = v, t
		w.sendShare(ctx, v, &all[k], w.shareMessage(v, t, &all[k]), w.deliver)
	}
}

// deliver passes a response to the write, and reports whether the write takes care of it. A throttled share
// needs no repair if the sender retries it: usually no replica has its samples.
func (w *write) deliver(r shareReply) bool { return w.replies.put(r) || r.isThrottled() && w.retried }

func (r *shareReply) isThrottled() bool { return r.err == nil && r.res.Throttled }

func (w *write) sendShare(ctx context.Context, v *view.View, s *share, m *peerpb.Share, done func(shareReply) bool) {
	if s.buf == nil {
		w.packer.Release() // frees the buffer of the previous share
	}
	if abandon := w.writer.sendShare(ctx, v, s.gather(w.Batch), m, &w.packer, done); abandon != nil {
		w.abandon = append(w.abandon, abandon)
	}
}

func (w *write) shareMessage(v *view.View, t view.Tenant, s *share) *peerpb.Share {
	return &peerpb.Share{
		Tenant: w.ID, Incarnation: t.Incarnation, Ring: t.Ring,
		Seen: v.Revision, Need: s.need, Repeat: w.MayBeStored || s.round > 0,
		Replicated: w.replicated, Senders: w.sendersOf(s), Question: w.question, DueBefore: w.dueBefore,
		FindActive: w.findActive, FindSinceMs: w.findSince, Active: w.activeIn(s),
		// This timeout lets a slow replica store the share after the write has completed, but makes
		// it respond before the stream is considered dead.
		TimeoutMs: uint32((w.writer.cfg.Peers.MaxAge / 2).Milliseconds()),
		Series:    uint32(s.count()), Samples: uint32(s.samples),
	}
}

// handleReply handles one replica's response to a share.
func (w *write) handleReply(ctx context.Context, r shareReply, again *rerouteQueue) {
	switch {
	case r.err != nil:
		w.failures[r.err.Error()]++
		w.countAll(r.share, peerpb.Outcome_FAILED)
	case r.res.Status == peerpb.Status_STALE:
		again.neededRevision = max(again.neededRevision, r.res.StaleRevision)
		w.countAll(r.share, peerpb.Outcome_STALE_SERIES)
	case r.behind():
		w.failures[fmt.Sprintf("%s: %s", r.who, r.res.Detail)]++
		w.sendInParts(ctx, r)
	case r.isThrottled():
		w.throttled = append(w.throttled, r)
		w.failures[r.res.Detail]++
		w.countAll(r.share, peerpb.Outcome_FAILED)
	case r.res.Status != peerpb.Status_DONE:
		w.failures[fmt.Sprintf("%s: %s", r.who, r.res.Detail)]++
		w.countAll(r.share, peerpb.Outcome_FAILED)
	case len(r.res.Outcomes) == 0:
		w.quorum.countStored(r.share)
	default:
		w.countSome(r)
		if len(w.quorum.stale) > 0 { // wait for a newer slot table, because the same table would pick the same replicas
			again.neededRevision = max(again.neededRevision, r.res.StaleRevision, r.share.view.Revision+1)
		}
	}
	w.releaseOwn(ctx, r)
}

func (w *write) countAll(s *share, o peerpb.Outcome) {
	w.quorum.countOutcomes(s, func(int) peerpb.Outcome { return o })
}

// countSome counts a response that lists outcomes for individual samples.
func (w *write) countSome(r shareReply) {
	next, lost := 0, peerpb.Outcome_STORED
	for _, o := range r.res.Outcomes {
		if o.Outcome == peerpb.Outcome_FAILED || o.Outcome == peerpb.Outcome_HOLE {
			lost = o.Outcome
		}
	}
	if lost != peerpb.Outcome_STORED {
		w.failures[fmt.Sprintf("%s: samples not stored (%s)", r.who, lost)]++
	}
	w.quorum.countOutcomes(r.share, func(i int) peerpb.Outcome {
		// Skip the outcomes of samples that have been resent since.
		for next < len(r.res.Outcomes) && int(r.res.Outcomes[next].Index) < i {
			next++
		}
		if next < len(r.res.Outcomes) && int(r.res.Outcomes[next].Index) == i {
			next++
			return r.res.Outcomes[next-1].Outcome
		}
		return peerpb.Outcome_STORED
	})
}
