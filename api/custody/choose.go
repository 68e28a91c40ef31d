package custody

import (
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

const (
	// freeDiskReserve is what must be free on a custodian's disk after it took the blocks, in
	// bytes: twice what the TSDB keeps free.
	freeDiskReserve = 512 << 20
)

// ensureCustodian returns a custodian of a store that is none of the nodes besides, and the
// revision since which it is one. If there is none, or it has been silent for too long, another
// one is chosen and recorded in the state.
func (l *Evacuator) ensureCustodian(ctx context.Context, of ring.Store, need int64, besides []uint32) (health.Copy, error) {
	for {
		st, healths := l.cfg.State(), l.cfg.Health()
		copies, rooms, most := health.CopiesOf(st, healths), l.rooms(st, of, need, besides), l.mostFree(st)
		now := st.Store(of)
		named := slices.Clone(now.GetCustodians())
		for i, c := range now.GetCustodians() {
			if slices.Contains(besides, c) {
				continue
			}
			m := st.Holder(ring.Store(c))
			switch {
			case m.GetState() != clusterpb.MemberState_ACTIVE: // it is leaving, too
			case l.answers(m):
				one := health.Copy{Node: ring.Store(c), Custody: now.GetCustody()[i]}
				// Another store may have got the same custodian at the same moment.
				if hasCopy(health.Answering(st, of, healths), c) || copies.Better(of, one, rooms) == nil {
					return one, nil
				}
			case l.stillWaitingFor(c):
				return health.Copy{}, l.silentError(m)
			}
			named = without(named, c)
		}
		next := copies.BestCustodian(of, rooms)
		if next == nil {
			return health.Copy{}, noRoomError{need, most}
		}
		l.setProgress("naming a custodian", "%s for store %d", next.GetName(), of)
		if err := setCustodians(ctx, l.cfg.Propose, st, now, append(named, next.GetStore())); err != nil {
			return health.Copy{}, err
		}
	}
}

func hasCopy(copies []health.Copy, node uint32) bool {
	return slices.ContainsFunc(copies, func(c health.Copy) bool { return c.Node == ring.Store(node) })
}

// stillWaitingFor reports whether a silent custodian may still come back.
func (l *Evacuator) stillWaitingFor(c uint32) bool {
	if l.silentSince[c].IsZero() {
		l.silentSince[c] = l.cfg.Now()
	}
	return l.cfg.Now().Sub(l.silentSince[c]) < l.cfg.CustodianTimeout
}

func (l *Evacuator) silentError(m *clusterpb.Member) error {
	return fmt.Errorf("custodian %s does not answer; after %v another one is named", m.GetName(), l.cfg.CustodianTimeout)
}

func isLive(h *clusterpb.Health) bool { return health.HeardWithin(h, health.RecentContact(h)) }

// answers reports whether the leader has heard a member lately.
func (l *Evacuator) answers(m *clusterpb.Member) bool {
	return isLive(health.Of(l.cfg.Health(), m.GetName()))
}

// rooms are the live nodes with room for so many bytes of a store's blocks. A node that is its
// custodian already may have received most of them.
func (l *Evacuator) rooms(st *state.State, of ring.Store, need int64, besides []uint32) []health.Room {
	var out []health.Room
	for _, r := range l.liveNodes(st) {
		n := r.Member.GetStore()
		if ring.Store(n) == of || slices.Contains(besides, n) {
			continue
		}
		if _, named := st.Custody(of, ring.Store(n)); named || r.Free >= need+freeDiskReserve {
			out = append(out, r)
		}
	}
	return out
}

// liveNodes are the other nodes that the leader hears and that stay, with their free disk space.
func (l *Evacuator) liveNodes(st *state.State) []health.Room {
	var out []health.Room
	for _, h := range l.cfg.Health() {
		m := st.Member(h.GetReport().GetNode())
		if m.GetState() == clusterpb.MemberState_ACTIVE && m.GetName() != l.cfg.Node && isLive(h) {
			out = append(out, health.Room{Member: m, Free: h.GetReport().GetDiskFreeBytes()})
		}
	}
	return out
}

func (l *Evacuator) mostFree(st *state.State) (most int64) {
	for _, r := range l.liveNodes(st) {
		most = max(most, r.Free)
	}
	return most
}

// noRoomError says that no node has room for so many bytes of blocks.
type noRoomError struct{ need, most int64 }

func (e noRoomError) Error() string {
	return fmt.Sprintf("no live node has room for %s of blocks and %s besides; the most that one has free is %s",
		humanize.IBytes(uint64(e.need)), humanize.IBytes(freeDiskReserve), humanize.IBytes(uint64(e.most)))
}
