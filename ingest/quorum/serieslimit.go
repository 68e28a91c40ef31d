package quorum

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ring"
)

// limitConflictWait is how long the replicas may take. The write's own time may be used up by
// a replica that hangs.
const limitConflictWait = time.Second

// resolveLimitConflicts sends series again that one replica has stored and another has refused
// because of the series limit, while too few others have answered to decide. Replicas reach a
// limit at different series, because series arrive in another order and slots differ. The
// repeat says that another replica holds the series, and the replicas then store it beyond the
// limit.
//
// Without this the sender would have to repeat the whole request until the missing replica
// returns. It happens once per write; the result says whether it did. Nothing was acknowledged
// before, so a crash in between loses nothing.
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
	rounds := map[uint8][]uint32{}
	for _, n := range series {
		rounds[w.quorum.series[n].round+1] = append(rounds[w.quorum.series[n].round+1], n)
	}
	for round, list := range rounds {
		w.send(ctx, v, t, list, round)
	}
	return true
}

// limitConflicts returns the series with samples that lack a quorum although one replica has
// stored them and another has refused them because of the series limit.
func (t *tracker) limitConflicts() []uint32 {
	return t.seriesWith(func(_ *seriesVotes, b *sampleVotes) bool {
		return b.verdict == deferred && b.stored > 0 && b.refused[seriesLimit] > 0
	})
}

// refuseLimitConflicts refuses the samples that a replica still refuses because of the series limit after
// resolveLimitConflicts, if a quorum has answered. That replica is far beyond the limit, and the other one does not
// apply it to a slot that it has held for a short time. A repeat would get the same answers until the missing replica
// returns, while the sender would send nothing else.
//
// It comes after uncountRefused, so that these series stay counted: the missing replica may hold them too.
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

// lateVotesWait is how long a write whose samples have their verdicts waits for the remaining
// replicas: one of them may have stored a refused series, or an exemplar.
const lateVotesWait = 100 * time.Millisecond

// uncountRefused tells the replicas not to count series that this write has refused because of
// the series limit. Concurrent requests reach the replicas in different orders, and each
// replica may have had room for another series. A series that only one replica stored uses up
// its limit and is never acknowledged. Once it is not counted, there is room for a series that
// all replicas store.
//
// Nobody waits for the answer. If the message is lost, the series counts until it is removed
// from the head.
func (w *write) uncountRefused(ctx context.Context, v *view.View) {
	w.awaitLateVotes(ctx)
	series := w.quorum.storedOverLimit()
	t, known := v.Tenant(w.ID)
	r := v.Ring(t.Ring)
	if len(series) == 0 || !known || r == nil || r.Table == nil {
		return
	}
	tenant := ring.TenantHash(w.ID)
	frames, need := map[ring.Store][]byte{}, max(t.Incarnation, t.Routed)
	for _, n := range series {
		s := w.Batch.Series[n]
		slot := r.Table.At(ring.KeyOf(tenant, s.Hash).Slot(r.Table.Slots()))
		need = max(need, slot.Changed)
		for k := range slot.Replicas.Len() {
			st := slot.Replicas.At(k)
			frames[st] = append(frames[st], w.Batch.Frame(s)...)
		}
	}
	w.writer.metrics.uncountedSeries.Add(float64(len(series)))
	for st, b := range frames {
		s := &share{store: st, need: need, buf: pool.Get(0)}
		m := w.shareMessage(v, t, s)
		m.Uncounted = b
		w.sendShare(ctx, v, s, m, func(shareReply) bool { return false })
	}
}

// awaitLateVotes waits for replicas that have not answered for refused series.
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

// awaitsVotes reports whether a replica has not answered yet for a series that is refused
// because of the limit.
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
