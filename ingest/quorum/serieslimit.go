package quorum

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ring"
)

// limitConflictWait is the timeout for resending series that one replica stored and another refused
// because of the series limit. It is separate from the write's timeout, which a hanging replica may
// have used up.
const limitConflictWait = time.Second

// resolveLimitConflicts resends the series that one replica has stored and another has refused
// because of the series limit, if too few other replicas have responded to decide. Replicas reach
// the limit at different series, because they receive series in different orders and hold different
// slots. The resent shares are flagged as stored by another replica, so the replicas accept them
// beyond the limit.
//
// Without this, the sender would have to retry the whole request until the missing replica returns.
// It runs once per write, and reports whether it resent anything. The series have not been
// acknowledged yet, so a crash in between loses nothing.
func (w *write) resolveLimitConflicts(ctx context.Context) bool {
	series := w.quorum.limitConflicts()
	if len(series) == 0 || ctx.Err() != nil {
		return false
	}
	v := w.writer.cfg.Views.Latest()
	t, ok := v.Tenant(w.ID)
	if !ok {
		return false
	}
	w.replicated = true
	w.writer.metrics.limitConflicts.Add(float64(len(series)))
	w.resend(ctx, v, t, series)
	return true
}

// resend sends each series in its next round.
func (w *write) resend(ctx context.Context, v *view.View, t view.Tenant, series []uint32) {
	rounds := map[uint8][]uint32{}
	for _, n := range series {
		rounds[w.quorum.series[n].round+1] = append(rounds[w.quorum.series[n].round+1], n)
	}
	for round, list := range rounds {
		w.send(ctx, v, t, list, round)
	}
}

// limitConflicts returns the series that have no quorum yet because one replica has stored them and
// another has refused them at the series limit.
func (t *tracker) limitConflicts() []uint32 {
	return t.seriesWith(func(_ *seriesVotes, b *sampleVotes) bool {
		return b.verdict == deferred && b.stored > 0 && b.refused[seriesLimit] > 0
	})
}

// refuseLimitConflicts permanently refuses the samples that a replica still refuses because of the
// series limit after resolveLimitConflicts, provided that a quorum has responded. This happens when
// one replica is far beyond the limit, and another does not yet enforce it for a slot that it
// received recently. A retry would get the same responses until the missing replica returns, and
// would block the sender's queue.
//
// It must run after uncountRefused, so that these series keep counting against the limit: the
// missing replica may have stored them too.
func (t *tracker) refuseLimitConflicts() {
	for _, n := range t.limitConflicts() {
		quorum := int(t.series[n].quorum)
		t.eachSample(n, func(b *sampleVotes) {
			if b.verdict == deferred && !b.stale && int(b.stored) < quorum && b.refused[seriesLimit] > 0 && int(b.stored)+b.refusals() >= quorum {
				b.verdict = refused
			}
		})
	}
}

// lateVotesWait is how long a write waits for the remaining replicas after the result of every
// sample is known. Those replicas may have stored a refused series or an exemplar.
const lateVotesWait = 100 * time.Millisecond

// uncountRefused tells the replicas not to count the series that this write has refused because of
// the series limit. Concurrent requests reach the replicas in different orders, so each replica may
// have accepted a different series. A series that only one replica stored is never acknowledged,
// but counts against that replica's limit. Uncounting it frees capacity for a series that all
// replicas store.
//
// The responses are ignored. If the message is lost, the series counts until it is removed from the
// head.
func (w *write) uncountRefused(ctx context.Context, v *view.View) {
	w.awaitLateVotes(ctx)
	series := w.quorum.storedOverLimit()
	w.writer.metrics.uncountedSeries.Add(float64(len(series)))
	w.uncount(ctx, v, series)
}

// uncount tells the replicas of some series not to count them, and ignores the responses.
func (w *write) uncount(ctx context.Context, v *view.View, series []uint32) {
	t, known := v.Tenant(w.ID)
	r := v.RingOf(w.ID, t)
	if len(series) == 0 || !known || r == nil {
		return
	}
	tenant := ring.TenantHash(w.ID)
	frames, need := map[ring.Store][]byte{}, t.Need()
	for _, n := range series {
		s := w.Batch.Series[n]
		slot := r.Table.At(ring.KeyOf(tenant, s.Hash).Slot(r.Table.Slots()))
		need = max(need, slot.Changed)
		for k := range slot.Replicas.Len() {
			st := slot.Replicas.At(k)
			frames[st] = append(frames[st], w.Batch.Frame(s)...)
		}
	}
	for st, b := range frames {
		s := &share{store: st, need: need, buf: pool.Get(0)}
		m := w.shareMessage(v, t, s)
		m.Uncounted = b
		w.sendShare(ctx, v, s, m, func(shareReply) bool { return false })
	}
}

// awaitLateVotes waits briefly for the replicas that have not yet responded for series refused
// because of the series limit.
func (w *write) awaitLateVotes(ctx context.Context) {
	if !w.quorum.awaitsVotes() {
		return
	}
	timeout := time.NewTimer(lateVotesWait)
	defer timeout.Stop()
	for w.quorum.awaitsVotes() {
		select {
		case <-w.replies.wake:
			for _, r := range w.replies.take() {
				w.handleReply(ctx, r, &rerouteQueue{write: w})
			}
		case <-timeout.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// awaitsVotes reports whether a replica has yet to respond for a series that was refused because of
// the series limit.
func (t *tracker) awaitsVotes() bool {
	return len(t.seriesWith(func(e *seriesVotes, b *sampleVotes) bool {
		return b.overLimit() && int(b.stored)+int(b.lost)+b.refusals() < int(e.replicas)
	})) > 0
}

// storedOverLimit returns the series that are refused because of the limit although a replica
// has stored them.
func (t *tracker) storedOverLimit() []uint32 {
	return t.seriesWith(func(_ *seriesVotes, b *sampleVotes) bool { return b.overLimit() && b.stored > 0 })
}

// overLimit reports whether a sample is refused because of the series limit.
func (b *sampleVotes) overLimit() bool { return b.verdict == refused && b.refused[seriesLimit] > 0 }
