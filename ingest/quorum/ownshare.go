package quorum

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// A node that was stopped or cut off may have lost its slots, and missed their samples. If it stored a conflicting value
// there, the slot's new replica would add a second vote to that value, although the write is refused (see package vote).
// Such a node therefore stores a series only after another replica has accepted the series' route.

// witnessedFor is how long a replica's response shows that this node has the newest slot table.
const witnessedFor = time.Minute

// witness remembers when another replica last responded without knowing a newer control state.
type witness struct{ last atomic.Pointer[time.Time] }

func (w *witness) isRecent() bool {
	last := w.last.Load()
	return last != nil && time.Since(*last) < witnessedFor
}

// note takes another replica's response to a share of samples that was routed with v.
func (w *witness) note(v *view.View, res *peerpb.ShareResult) {
	if res == nil || res.Status != peerpb.Status_DONE || res.Revision > v.Revision {
		return
	}
	if last := w.last.Load(); last == nil || time.Since(*last) > time.Second {
		w.last.Store(new(time.Now()))
	}
}

// holdOwn returns the shares to send now, and keeps this node's series in w.held.
func (w *write) holdOwn(v *view.View, p *plan) (send []share) {
	if w.writer.witness.isRecent() {
		return p.shares
	}
	for k := range p.shares {
		s := &p.shares[k]
		needsOthers := s.store == v.Self
		s.each(func(n uint32) { needsOthers = needsOthers && w.quorum.series[n].quorum > 1 })
		if !needsOthers {
			send = append(send, *s)
			continue
		}
		if w.held == nil {
			w.held = map[uint32]*share{}
		}
		s.each(func(n uint32) { w.held[n] = s })
		if s.buf != nil {
			s.buf.Release()
		}
	}
	return send
}

// releaseOwn follows the counting of a response. It stores the held series that another replica has stored or refused, and
// gives up those that no other replica can store.
func (w *write) releaseOwn(ctx context.Context, r shareReply) {
	from := r.share
	if len(w.held) == 0 || from.store == from.view.Self {
		return
	}
	var p plan
	own := target{store: from.view.Self, open: -1}
	lost := share{round: from.round}
	from.each(func(n uint32) {
		held := w.held[n]
		if held == nil || held.round != from.round || w.quorum.series[n].round != from.round {
			return
		}
		switch isRouted, isLost := w.quorum.votesOfOthers(n); {
		case isRouted:
			p.add(&own, held.need, w.Batch, n)
			delete(w.held, n)
		case isLost:
			lost.series = append(lost.series, n)
			delete(w.held, n)
		}
	})
	if len(lost.series) > 0 {
		w.countAll(&lost, peerpb.Outcome_FAILED)
	}
	for k := range p.shares {
		p.shares[k].round = from.round
	}
	w.sendShares(ctx, from.view, from.tenant, p.shares)
}

// noteHeld records the series that are still held as missed, because the replicas that have not responded may store them.
func (w *write) noteHeld() {
	for n, held := range w.held {
		if held.round == w.quorum.series[n].round { // otherwise the series was routed again
			w.writer.cfg.Missed.note(held.store, w.Batch.Frame(w.Batch.Series[n]))
		}
	}
}

// votesOfOthers reports for a series that lacks this node's vote whether a replica has stored or refused a sample, and
// whether all other replicas have failed.
func (t *tracker) votesOfOthers(n uint32) (isRouted, isLost bool) {
	e := &t.series[n]
	if t.samples == nil {
		return e.stored > 0, false
	}
	isLost = true
	t.eachSample(n, func(b *sampleVotes) {
		isRouted = isRouted || int(b.stored)+b.refusals() > 0
		isLost = isLost && b.lost >= e.replicas-1
	})
	return isRouted, isLost
}
