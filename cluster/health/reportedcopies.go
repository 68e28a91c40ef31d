package health

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// allCopies are the copies of all stores and tenants, as the members have reported them.
type allCopies struct {
	reach   ring.Reach
	byStore map[ring.Store][]reportedCopy
	// named has the short names of the tenants that must be judged on their own.
	named map[uint32]bool
	// repairs says which stores fetch what they lack.
	repairs map[ring.Store]repair
}

// repair says what a store does about its gaps.
type repair int

const (
	never repair = iota
	// ifProvable: the store fetches a gap, which ends if a read quorum of the other replicas answers.
	ifProvable
	// pending: the store was lost, and its first rebuild has not ended.
	pending
)

type reportedCopy struct {
	node   ring.Store
	silent bool
	gaps   []*clusterpb.Gap
	// closed are the tenants that the node cannot open, and does not answer for.
	closed []*clusterpb.ClosedTenant
}

// anyRing is the ring of a gap that concerns all rings.
const anyRing = 0

func newAllCopies(s *state.State) *allCopies {
	c := &allCopies{reach: s.Reach(), byStore: make(map[ring.Store][]reportedCopy, len(s.Members())), named: map[uint32]bool{}, repairs: map[ring.Store]repair{}}
	for _, l := range s.Cluster().GetAcceptedLosses() {
		if l.GetTenant() != "" {
			c.named[coverage.ShortName(l.GetTenant())] = true
		}
	}
	return c
}

// reportedCopies reads the copies from the heartbeats. Absent members are silent, and so are those
// that still replay their logs.
func reportedCopies(s *state.State, healths []*clusterpb.Health, absent state.Absence) *allCopies {
	c, kept := newAllCopies(s), keptStores(healths)
	absent = absent.OrElse(replaying(healths))
	reports := make(map[string]*clusterpb.Report, len(healths))
	for _, h := range healths {
		reports[h.GetReport().GetNode()] = h.GetReport()
	}
	for _, st := range s.Stores() {
		of := state.StoreOf(st.GetNumber())
		c.repairs[of] = repairOf(s, st, kept, reports)
		if m := s.Holder(of); m != nil {
			r := reports[m.GetName()]
			c.add(of, reportedCopy{of, absent(m) != "", r.GetGaps(), r.GetClosedTenants()})
		}
		for i, n := range st.GetCustodians() {
			m, k := s.Holder(state.StoreOf(n)), kept.of(s, st, i)
			if m == nil {
				continue
			}
			// A custodian that does not report the store has no copy yet, unless its release does not report any.
			r := reports[m.GetName()]
			if silent := absent(m) != ""; k != nil || silent || r.GetClusterVersionMax() < uint32(state.SpareCopies) {
				c.add(of, reportedCopy{state.StoreOf(n), silent, keptGaps(k), r.GetClosedTenants()})
			}
		}
	}
	return c
}

// repairOf says what is done about the gaps of a store. Its own node fetches them, and so does the only
// custodian of a lost store. Older releases do not repeat a rebuild.
func repairOf(s *state.State, st *clusterpb.Store, kept reportedStores, reports map[string]*clusterpb.Report) repair {
	switch {
	case !s.Supports(state.Healing):
		return never
	case s.Holder(state.StoreOf(st.GetNumber())) != nil:
		return ifProvable
	case st.GetLost() == 0 || len(st.GetCustodians()) > 1:
		return never
	case len(st.GetCustodians()) == 0:
		return pending
	}
	switch k, custodian := kept.of(s, st, 0), s.Holder(state.StoreOf(st.GetCustodians()[0])); {
	case k == nil || k.GetRebuilding() || !k.GetReportsGaps() && reports[custodian.GetName()].GetRepair() != nil:
		return pending
	case k.GetReportsGaps():
		return ifProvable
	default:
		return never
	}
}

// keptGaps returns the gaps of a custodian's copy. Older releases report only a summary.
func keptGaps(k *clusterpb.KeptStore) []*clusterpb.Gap {
	switch {
	case k.GetReportsGaps():
		return k.GetGaps()
	case k.GetLossy():
		return lacksBefore(coverage.FarTime)
	default:
		return lacksBefore(k.GetLacksBeforeMs())
	}
}

func lacksBefore(ms int64) []*clusterpb.Gap {
	if ms == 0 {
		return nil
	}
	return []*clusterpb.Gap{{Ring: anyRing, BeginMs: -coverage.FarTime, EndMs: ms}}
}

func (c *allCopies) add(of ring.Store, one reportedCopy) {
	c.byStore[of] = append(c.byStore[of], one)
	for _, g := range one.gaps {
		for _, tenant := range g.GetTenants() {
			c.named[tenant] = true
		}
	}
	for _, closed := range one.closed {
		c.named[coverage.ShortName(closed.GetTenant())] = true
	}
}

// of returns the copies of a tenant in a ring. The tenant "" has only the gaps of all tenants.
func (c *allCopies) of(tenant string, ringID uint64) func(ring.Store) []coverage.Copy {
	known := map[ring.Store][]coverage.Copy{}
	return func(of ring.Store) []coverage.Copy {
		out, ok := known[of]
		if ok {
			return out
		}
		for _, one := range c.byStore[of] {
			closed := slices.ContainsFunc(one.closed, func(t *clusterpb.ClosedTenant) bool { return t.GetTenant() == tenant })
			next := coverage.Copy{Node: one.node, Silent: one.silent || closed}
			for _, g := range one.gaps {
				otherRing := g.GetRing() != ringID && g.GetRing() != anyRing && ringID != anyRing
				if otherRing || len(g.GetTenants()) > 0 && (tenant == "" || !slices.Contains(g.GetTenants(), coverage.ShortName(tenant))) {
					continue
				}
				gap := coverage.Gap{Period: c.reach(coverage.PeriodOf(g.GetBeginMs(), g.GetEndMs()))}
				if g.GetPowerCut() {
					gap.Level = coverage.Cut
				}
				next.Gaps = append(next.Gaps, gap)
			}
			out = append(out, next)
		}
		known[of] = out
		return out
	}
}

// planned converts the places that copies are going to have.
func (c *Copies) planned() *allCopies {
	out := newAllCopies(c.st)
	for of, list := range c.of {
		for _, one := range list {
			out.add(of, reportedCopy{node: one.Node, gaps: lacksBefore(one.LacksBefore)})
		}
	}
	return out
}
