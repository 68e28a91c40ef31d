package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// allCopies records which nodes have a copy of each store's data and which time ranges each copy is
// missing, for all tenants, as reported in the members' heartbeats.
type allCopies struct {
	st      *state.State
	byStore map[ring.Store][]reportedCopy
	// named holds the ID hashes of the tenants whose replication must be checked
	// individually, because a report or an accepted loss refers to them.
	named map[uint32]bool
	// byWindows maps encoded window periods to the first unnamed tenant that has them.
	byWindows map[string]string
	// forBucket includes the gaps that need no repair.
	forBucket bool
}

type reportedCopy struct {
	node   ring.Store
	silent bool
	gaps   []*clusterpb.Gap
	// watermarks is the copying progress. It is only set for a member's own store.
	watermarks []*clusterpb.Watermark
	// closed is the set of tenants whose TSDB the node cannot open and therefore cannot
	// serve.
	closed closedSet
}

// anyRing is the ring ID in a report of missing samples that applies to all rings.
const anyRing = 0

func newAllCopies(s *state.State) *allCopies {
	c := &allCopies{st: s, byWindows: map[string]string{}, byStore: make(map[ring.Store][]reportedCopy, len(s.Members())), named: map[uint32]bool{}}
	for _, l := range s.Cluster().GetAcceptedLosses() {
		if l.GetTenant() != "" {
			c.named[coverage.ShortName(l.GetTenant())] = true
		}
	}
	return c
}

// reportedCopies collects the copies of all stores from the heartbeats. Copies on members that are
// unavailable or still replaying their WALs are marked as unresponsive.
func reportedCopies(s *state.State, healths []*clusterpb.Health, absent state.Absence) *allCopies {
	c := newAllCopies(s)
	absent = absent.OrElse(replaying(healths))
	reports := make(map[string]*clusterpb.Report, len(healths))
	for _, h := range healths {
		reports[h.GetReport().GetNode()] = h.GetReport()
	}
	for _, st := range s.Stores() {
		of := state.StoreOf(st.GetNumber())
		if m := s.Holder(of); m != nil {
			r := reports[m.GetName()]
			c.add(of, reportedCopy{of, absent(m) != "", r.GetGaps(), r.GetWatermarks(), closedSetOf(r)})
		}
		for i, n := range st.GetCustodians() {
			m := s.Holder(state.StoreOf(n))
			if m == nil {
				continue
			}
			// If a member should keep a copy of this store's data but reports none, assume that it has no copy yet.
			r := reports[m.GetName()]
			k := keptStore(r, st.GetNumber(), st.GetCustody()[i])
			if silent := absent(m) != ""; k != nil || silent {
				c.add(of, reportedCopy{state.StoreOf(n), silent, k.GetGaps(), nil, closedSetOf(r)})
			}
		}
	}
	return c
}

// keptStore returns a member's report on the copy that it keeps of another store, or nil if the
// member does not serve that store.
func keptStore(r *clusterpb.Report, store uint32, custody uint64) *clusterpb.KeptStore {
	for _, k := range r.GetKeptStores() {
		if k.GetStore() == store && k.GetCustody() == custody {
			return k
		}
	}
	return nil
}

// remaining drops the copies that will go away: stores of nodes that are being removed,
// and copies that members keep on behalf of other stores. It returns c.
func (c *allCopies) remaining(s *state.State) *allCopies {
	for of, list := range c.byStore {
		c.byStore[of] = slices.DeleteFunc(list, func(one reportedCopy) bool {
			return one.node != of || s.Holder(of).GetState() == clusterpb.MemberState_REMOVING
		})
	}
	return c
}

func (c *allCopies) add(of ring.Store, one reportedCopy) {
	c.byStore[of] = append(c.byStore[of], one)
	gaps := one.gaps
	for _, w := range one.watermarks {
		gaps = slices.Concat(gaps, w.GetGaps())
	}
	for _, g := range gaps {
		for _, tenant := range g.GetTenants() {
			c.named[tenant] = true
		}
	}
	for _, tenant := range one.closed.names {
		c.named[tenant] = true
	}
}

// classOf returns the ID of the tenant whose result applies to t. That is t itself if it is named,
// "" if it has the default windows, and otherwise the first tenant with the same windows.
func (c *allCopies) classOf(t *clusterpb.Tenant) string {
	switch {
	case c.nameOf(t) != "":
		return t.GetId()
	case len(t.GetWindows()) == 0:
		return ""
	}
	var key []byte
	for _, p := range t.GetWindows() {
		key = fmt.Appendln(key, p.GetPastMs(), p.GetFutureMs(), p.GetBeginMs(), p.GetEndMs())
	}
	c.byWindows[string(key)] = cmp.Or(c.byWindows[string(key)], t.GetId())
	return c.byWindows[string(key)]
}

// nameOf returns the tenant's ID if a report or an accepted loss refers to it, and "" otherwise.
func (c *allCopies) nameOf(t *clusterpb.Tenant) string {
	if c.named[coverage.ShortName(t.GetId())] {
		return t.GetId()
	}
	return ""
}

// of returns a function that looks up a store's copies for one tenant and ring. For the
// tenant "", the copies list only the missing time ranges that apply to all tenants.
func (c *allCopies) of(tenant string, ringID uint64) func(ring.Store) []coverage.Copy {
	known, reach := map[ring.Store][]coverage.Copy{}, c.st.ReachOf(c.st.TenantWithData(tenant))
	return func(of ring.Store) []coverage.Copy {
		out, ok := known[of]
		if ok {
			return out
		}
		for _, one := range c.byStore[of] {
			closed := one.closed.truncated || one.closed.has(tenant)
			next := coverage.Copy{Node: one.node, Silent: one.silent || closed, Gaps: c.gapsOf(one.gaps, tenant, ringID, reach)}
			if len(one.watermarks) > 0 {
				next.Uncopied = map[uint64][]coverage.Gap{}
			}
			for _, w := range one.watermarks {
				gaps := c.gapsOf(w.GetGaps(), tenant, ringID, ring.FixedReach(0))
				if w.FromMs != nil {
					gaps = append(gaps, coverage.Gap{Period: coverage.PeriodOf(-coverage.FarTime, w.GetFromMs()-1)})
				}
				next.Uncopied[w.GetRevision()] = gaps
			}
			out = append(out, next)
		}
		known[of] = out
		return out
	}
}

// gapsOf returns the reported time ranges with missing samples that apply to a tenant in a ring.
func (c *allCopies) gapsOf(all []*clusterpb.Gap, tenant string, ringID uint64, reach ring.Reach) (gaps []coverage.Gap) {
	for _, g := range all {
		if !c.forBucket && (g.GetExpired() || g.GetFetched()) {
			continue
		}
		otherRing := g.GetRing() != ringID && g.GetRing() != anyRing && ringID != anyRing
		if !otherRing && (len(g.GetTenants()) == 0 || tenant != "" && slices.Contains(g.GetTenants(), coverage.ShortName(tenant))) {
			gaps = append(gaps, coverage.ReportedGap(g, reach))
		}
	}
	return gaps
}
