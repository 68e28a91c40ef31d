package quorum

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

const (
	// maxRounds is how often a series is routed within one write: again if a replica knows a
	// newer slot table than the coordinator, and after a limit conflict.
	maxRounds = 4
)

// Request is a batch to write.
type Request struct {
	ID     string // the tenant's
	Tenant view.Tenant
	View   *view.View
	Batch  *wire.Batch
	Frames *pool.Buffer // holds Batch.Frames; each share is a reader of its own
	// MayBeStored means that replicas may have the samples, because the sender repeats them.
	MayBeStored bool
	// Deferred says why nothing may be stored now; nil: it may.
	Deferred error
	// Senders has the id of the sender in a group for each series, or one for all; 0 or none if there is none.
	Senders []uint32
}

// write sends one batch to its replicas and collects their answers.
type write struct {
	Request
	writer *Writer
	// replicated means that another replica has stored every series that is sent now, so that the series
	// limit does not apply.
	replicated bool
	question   bool // see Writer.Ask, also for dueBefore
	dueBefore  int64
	quorum     *tracker
	replies    *replyQueue
	// abandon is called when the write is answered. Shares may still wait for a peer or for
	// this node's storage then, up to a bound.
	abandon []func()
	// failures count the reasons why replicas did not store samples, for the answer.
	failures map[string]int
}

// shareReply is the answer to one share of a write.
type shareReply struct {
	share *share
	who   string
	res   *peerpb.ShareResult
	err   error
}

// Write sends a batch to its replicas and returns when every sample has a verdict or the time
// is up. Replicas that have not answered still get and store their shares.
func (q *Writer) Write(ctx context.Context, r Request) *account.Result {
	w := &write{Request: r, writer: q, quorum: newTracker(r.Batch), replies: newReplyQueue(), failures: map[string]int{}}
	defer w.end()
	if r.Deferred != nil {
		w.failures[r.Deferred.Error()]++
		w.quorum.deferUndecided(nil)
		return w.result()
	}
	w.send(ctx, r.View, r.Tenant, nil, 0)
	w.await(ctx, q.cfg.QuorumTimeout)
	if w.resolveLimitConflicts(ctx) {
		w.await(ctx, limitConflictWait)
	}
	w.learnStarts()
	w.uncountRefused(ctx, q.cfg.Views.Latest())
	if w.replicated {
		w.quorum.refuseLimitConflicts()
	}
	w.quorum.refuseSettled()
	return w.result()
}

// end closes the write after its verdicts. The remaining answers come without it.
func (w *write) end() {
	for _, r := range w.replies.close() {
		if !w.question && r.behind() && w.writer.metrics.missed(r) > 0 {
			r.share.each(func(n uint32) { w.writer.cfg.Missed.note(r.share.store, w.Batch.Frame(w.Batch.Series[n])) })
		}
	}
	for _, abandon := range w.abandon {
		abandon()
	}
}

// await handles answers until every sample has a verdict or the time is up. If only exemplars lack
// one, they get no more than lateVotesWait.
func (w *write) await(ctx context.Context, patience time.Duration) {
	timeout := time.NewTimer(patience)
	defer timeout.Stop()
	again := &rerouteQueue{write: w}
	defer again.stop()
	for hurried := false; w.quorum.undecided > 0; {
		changed := again.next()
		if again.try(ctx); w.quorum.undecided == 0 {
			return
		}
		select {
		case <-w.replies.wake:
			for _, r := range w.replies.take() {
				w.handleReply(ctx, r, again)
			}
			again.add(w.quorum.takeStale())
			if !hurried && w.quorum.awaitsExemplars() {
				hurried, patience = true, lateVotesWait
				timeout.Reset(patience)
			}
		case <-changed:
		case <-timeout.C:
			again.giveUp()
			w.failures[fmt.Sprintf("no quorum within %s", patience)]++
			w.quorum.deferUndecided(nil)
		case <-ctx.Done():
			w.quorum.deferUndecided(nil)
		}
	}
}

// send routes series, all if which is nil, and sends their shares.
func (w *write) send(ctx context.Context, v *view.View, t view.Tenant, which []uint32, round uint8) {
	r := v.Ring(t.Ring)
	if r == nil || r.Table == nil {
		w.failures["no ring claims the tenant"]++
		w.quorum.deferUndecided(which)
		return
	}
	p := route(r, ring.TenantHash(w.ID), max(t.Incarnation, t.Routed), w.Batch, which, w.Frames)
	w.quorum.openVotes(&p, round)
	if len(p.short) > 0 {
		w.failures[fmt.Sprintf("ring %s has fewer replicas than its quorum", r.Name)]++
	}
	w.sendShares(ctx, v, t, p.shares)
}

func (w *write) sendShares(ctx context.Context, v *view.View, t view.Tenant, all []share) {
	for k := range all {
		all[k].view, all[k].tenant = v, t
		w.sendShare(ctx, v, &all[k], w.shareMessage(v, t, &all[k]), w.replies.put)
	}
}

func (w *write) sendShare(ctx context.Context, v *view.View, s *share, m *peerpb.Share, done func(shareReply) bool) {
	if abandon := w.writer.sendShare(ctx, v, s, m, done); abandon != nil {
		w.abandon = append(w.abandon, abandon)
	}
}

func (w *write) shareMessage(v *view.View, t view.Tenant, s *share) *peerpb.Share {
	return &peerpb.Share{
		Tenant: w.ID, Incarnation: t.Incarnation, Ring: t.Ring,
		Seen: v.Revision, Need: s.need, Repeat: w.MayBeStored || s.round > 0,
		Replicated: w.replicated, Senders: w.sendersOf(s), Question: w.question, DueBefore: w.dueBefore,
		// A slow replica still gets the share after the write was answered, but answers before
		// it is taken for dead.
		TimeoutMs: uint32((w.writer.cfg.Peers.MaxAge / 2).Milliseconds()),
		Series:    uint32(s.count()), Samples: uint32(s.samples),
	}
}

// handleReply handles one answer.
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
	case r.res.Status != peerpb.Status_DONE:
		w.failures[fmt.Sprintf("%s: %s", r.who, r.res.Detail)]++
		w.countAll(r.share, peerpb.Outcome_FAILED)
	case len(r.res.Outcomes) == 0:
		w.quorum.countStored(r.share)
	default:
		w.countSome(r)
		if len(w.quorum.stale) > 0 { // the same table would name the same replicas
			again.neededRevision = max(again.neededRevision, r.res.StaleRevision, r.share.view.Revision+1)
		}
	}
}

func (w *write) countAll(s *share, o peerpb.Outcome) {
	w.quorum.countOutcomes(s, func(int) peerpb.Outcome { return o })
}

// countSome counts an answer with outcomes.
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
		// Samples that were sent again are skipped.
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
