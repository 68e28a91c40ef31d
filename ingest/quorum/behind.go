package quorum

import (
	"context"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// behind reports whether the replica could not store a share because it has not yet seen the
// required revision of the cluster state.
func (r *shareReply) behind() bool { return r.err == nil && r.res.Status == peerpb.Status_BEHIND }

// sendInParts resends a share in two parts to a replica that has not yet seen the required revision
// of the cluster state. That revision is the newest change to any of the share's slots, but most
// slots have not changed since the replica's revision. The replica stores the series of the
// unchanged slots immediately, which their quorum may depend on. For the remaining series it waits
// for the revision once more, because a busy machine or an election can delay it.
func (w *write) sendInParts(ctx context.Context, r shareReply) {
	s := r.share
	need := s.tenant.Need()
	table, hash := s.view.RingOf(w.ID, s.tenant).Table, ring.TenantHash(w.ID)
	var p plan
	stayed, moved := target{store: s.store, open: -1}, target{store: s.store, open: -1}
	s.each(func(n uint32) {
		to, changed := &stayed, max(need, table.At(ring.KeyOf(hash, w.Batch.Series[n].Hash).Slot(table.Slots())).Changed)
		if changed > r.res.Revision {
			to = &moved
		}
		p.add(to, changed, w.Batch, n)
	})
	for k := range p.shares {
		p.shares[k].round = s.round
	}
	w.sendShares(ctx, s.view, s.tenant, p.shares)
}
