package custody

import (
	"context"
	"slices"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// claimLost makes this node the custodian of a lost store if it is the best one: it fetches what the
// store had from the other replicas (repair.Rebuilder). After a node has joined again with an empty
// disk, that is the node itself, because it has no other copy of these slots.
//
// It waits until no write can reach the store any more, and until all members that stay are heard:
// the best one may be silent for a moment only. It also waits for slots that are getting a replica
// again: what is written to them in the two hours after the loss is fetched with the rest.
func (l *Evacuator) claimLost(ctx context.Context, st *state.State, own *clusterpb.Store) error {
	short := func(r *state.Ring) bool { return r.Table.Short(min(r.RF(), len(st.Eligible(r)))) > 0 }
	if !st.Supports(state.Healing) || !st.Settings().GetMaintenance() && slices.ContainsFunc(st.Rings(), short) {
		return nil
	}
	healths := l.cfg.Health()
	var rooms []health.Room
	for _, m := range st.Members() {
		switch {
		case m.GetState() == clusterpb.MemberState_REMOVING:
		case m.GetState() != clusterpb.MemberState_ACTIVE || !l.answers(m):
			return nil
		default:
			// All nodes must find the same best one, from reports of different ages. So small differences
			// do not count: on equal disks that fill, each would find more room on another.
			free := health.Of(healths, m.GetName()).GetReport().GetDiskFreeBytes()
			rooms = append(rooms, health.Room{Member: m, Free: free - free%(1<<30)})
		}
	}
	for _, s := range st.Stores() {
		if s.GetLost() == 0 || len(s.GetCustodians()) > 0 {
			continue
		}
		n := ring.Store(s.GetNumber())
		use := st.StoreUse(n)
		if use.Past && use.Slots+use.Open == 0 && health.CopiesOf(st, healths).BestCustodian(n, rooms).GetStore() == own.GetNumber() {
			return setCustodians(ctx, l.cfg.Propose, st, s, []uint32{own.GetNumber()})
		}
	}
	return nil
}
