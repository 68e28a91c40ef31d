package health

import (
	"cmp"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Room is a member that could keep the blocks of another store.
type Room struct {
	Member *clusterpb.Member
	Free   int64 // bytes
}

// BestCustodian returns the node that should keep a store: the one with the fewest other copies
// of the same slots, in itself or in its zone. Of nodes that hardly differ in this, the one with
// the most free disk space is the best, then the first by name. It is nil if there is none.
func (c *Copies) BestCustodian(of ring.Store, rooms []Room) *clusterpb.Member {
	type candidate struct {
		Room
		overlap int
	}
	all := make([]candidate, 0, len(rooms))
	for _, r := range rooms {
		all = append(all, candidate{r, c.Overlap(of, state.StoreOf(r.Member.GetStore()), Unnamed)})
	}
	if len(all) == 0 {
		return nil
	}
	return slices.MinFunc(all, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.overlap/MinGain, b.overlap/MinGain), cmp.Compare(b.Free, a.Free), cmp.Compare(a.Member.GetName(), b.Member.GetName()))
	}).Member
}

// MinGain is by how much the Overlap of a store must fall before it is worth a transfer of its
// blocks to another node.
const MinGain = 100

// Better returns the node that should keep a store instead of its present custodian; nil if none
// is better by MinGain.
func (c *Copies) Better(of ring.Store, now Copy, rooms []Room) *clusterpb.Member {
	best := c.BestCustodian(of, rooms)
	if best == nil || c.Overlap(of, state.StoreOf(best.GetStore()), Unnamed)+MinGain > c.Overlap(of, now.Node, now.Custody) {
		return nil
	}
	return best
}

// copiesAfterRemovals returns where the copies are once all nodes that are being removed have
// given away what they have. Copies on absent nodes do not count.
func copiesAfterRemovals(s *state.State, healths []*clusterpb.Health, absent state.Absence) *Copies {
	c := CopiesOf(s, healths)
	var rooms []Room
	leaving := map[ring.Store]bool{}
	for _, m := range s.Members() {
		switch {
		case m.GetState() == clusterpb.MemberState_REMOVING:
			leaving[state.StoreOf(m.GetStore())] = true
		case m.GetState() == clusterpb.MemberState_ACTIVE && absent(m) == "":
			rooms = append(rooms, Room{m, Of(healths, m.GetName()).GetReport().GetDiskFreeBytes()})
		}
	}
	for _, st := range s.Stores() {
		n := state.StoreOf(st.GetNumber())
		stays := slices.DeleteFunc(slices.Clone(c.of[n]), func(one Copy) bool { return leaving[one.Node] })
		if len(stays) == len(c.of[n]) {
			continue
		}
		c.of[n] = stays
		for len(c.of[n]) < 2 {
			if _, exposed := c.Exposed(n, c.of[n]); len(c.of[n]) > 0 && (!exposed || !s.Supports(state.SpareCopies)) {
				break
			}
			m := c.BestCustodian(n, slices.DeleteFunc(slices.Clone(rooms), func(r Room) bool {
				return slices.ContainsFunc(c.of[n], func(one Copy) bool { return one.Node == state.StoreOf(r.Member.GetStore()) })
			}))
			if m == nil {
				break
			}
			c.of[n] = append(c.of[n], Copy{Node: state.StoreOf(m.GetStore())})
		}
	}
	for n, list := range c.of {
		c.of[n] = slices.DeleteFunc(slices.Clone(list), func(one Copy) bool { m := s.Holder(one.Node); return m == nil || absent(m) != "" })
	}
	return c
}
