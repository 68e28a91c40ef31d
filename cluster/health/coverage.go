package health

import (
	"cmp"
	"iter"
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Coverage describes whether the samples of all tenants are readable and fully replicated,
// according to the members' heartbeats.
type Coverage struct {
	// Findings lists the replication problems, most severe first.
	Findings []*Finding

	st      *state.State
	now     int64
	planner *coverage.Planner
	// tolerance is how many nodes may fail before a query fails with 503. The weakest
	// field is the newest range of samples that tolerates only that many failures.
	tolerance int
	weakest   coverage.Part
}

// CoverageOf evaluates the copies of all tenants' samples by the same rules as a query. now is the
// cluster time in Unix milliseconds.
func CoverageOf(s *state.State, healths []*clusterpb.Health, now int64) *Coverage {
	return coverageWithout(s, healths, NotHeardFor(healths, ContactTimeout(healths...)), now)
}

// coverageWithout is like CoverageOf, but treats the members selected by the absent callback as
// unresponsive.
func coverageWithout(s *state.State, healths []*clusterpb.Health, absent state.Absence, now int64) *Coverage {
	return judgeAll(s, reportedCopies(s, healths, absent), now, ExpiryTime(healths, now))
}

// sourceResult holds the replication problems found in one coverage.Source, such as a ring's
// epochs, over all time.
type sourceResult struct {
	// faults lists the time ranges with a replication problem. Entries that differ only
	// in their slots are merged.
	faults []fault
	// unprovable lists the time ranges for which a store will always count as missing
	// samples, because no read quorum exists to confirm a repair.
	unprovable []storePeriod
}

type storePeriod struct {
	store ring.Store
	ring.Period
}

// judgeAll checks the replication of each ring. If it finds a problem, it also checks each range of
// shards that tenants use, and each tenant that a report of missing samples or an accepted data loss
// names.
func judgeAll(s *state.State, copies *allCopies, now, expiry int64) *Coverage {
	c := &Coverage{st: s, now: now, planner: coverage.NewPlanner(s, now), tolerance: len(s.Members())}
	type key struct {
		tenant string
		source coverage.Source
	}
	known := map[key]*sourceResult{}
	judge := func(tenant string, source coverage.Source) *sourceResult {
		if source.Kind == coverage.Epochs {
			source.Period = coverage.Always
		}
		k := key{tenant, source}
		if known[k] == nil {
			view := coverage.View{State: s, Now: now, Tenant: tenant, Copies: copies.of(tenant, source.RingID())}
			known[k] = c.summarise(view.Parts(source))
		}
		return known[k]
	}
	faulty := len(copies.named) > 0 || len(s.Cluster().GetLostHistory()) > 0
	for _, r := range s.AllRings() {
		faulty = len(judge("", coverage.Source{Ring: r}).faults) > 0 || faulty || r.Spec.GetForgottenMs() != 0
	}
	s.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		if !faulty && t.GetForgottenMs() == 0 {
			return
		}
		class, sources := copies.classOf(t), coverage.UnexpiredSources(s, t, coverage.Always, now, expiry)
		deleted := s.Tenant(t.GetId()) == nil
		var unprovable []storePeriod
		for _, source := range sources {
			for _, p := range judge(class, source).unprovable {
				unprovable = addPeriod(unprovable, p)
			}
		}
		for _, source := range sources {
			faults := judge(class, source).faults
			for i := range faults {
				if !deleted || faults[i].kind == Lost { // deleted tenants are not queried, but their losses block copying and removals
					c.add(t.GetId(), copies.nameOf(t), source.Period, &faults[i], unprovable)
				}
			}
		}
	})
	slices.SortStableFunc(c.Findings, func(a, b *Finding) int { return int(b.Kind - a.Kind) })
	return c
}

// summarise returns the replication problems in the given parts (sets of slots and time ranges), and
// lowers the number of tolerated node failures to the lowest of any part. For parts with lost samples,
// Coverage.add does the lowering instead, because they count only if a tenant has samples in them.
func (c *Coverage) summarise(parts iter.Seq[coverage.Part]) *sourceResult {
	j := &sourceResult{}
	for p := range parts {
		lost := p.Verdict == coverage.Lost || p.Verdict == coverage.Accepted
		isEmpty := p.Span != nil && p.Span.Closed != 0 && c.planner.IsEmpty(p.Span) // no query reads it, and no node copies it
		if !lost && !isEmpty {
			c.limitTolerance(p)
		}
		f, ok := c.faultOf(p)
		if !ok {
			continue
		}
		if lost {
			// Widen the unrepairable time range, because a store reports a wider range than it lost: its report
			// covers all slots and entire blocks, plus the windows in which out-of-order and future samples are
			// accepted.
			reach := c.st.Reach()
			for _, s := range f.stores {
				j.unprovable = addPeriod(j.unprovable, storePeriod{s, reach(reach(p.Period)).Widen(state.Day)})
			}
		}
		j.faults = f.addTo(j.faults)
	}
	return j
}

// addPeriod adds a period to a list, merging it with any overlapping periods of the same store.
func addPeriod(all []storePeriod, p storePeriod) []storePeriod {
	all = slices.DeleteFunc(all, func(old storePeriod) bool {
		if old.store != p.store || !old.Touches(p.Period) {
			return false
		}
		p.Period = ring.Period{Begin: min(old.Begin, p.Begin), End: max(old.End, p.End)}
		return true
	})
	return append(all, p)
}

func (c *Coverage) limitTolerance(p coverage.Part) {
	if n := p.Tolerance(); n < c.tolerance || n == c.tolerance && p.Period.End > c.weakest.Period.End {
		c.tolerance, c.weakest = n, p
	}
}

// union adds stores to a sorted list, skipping duplicates.
func union(list []ring.Store, more ...ring.Store) []ring.Store {
	for _, s := range more {
		if i, found := slices.BinarySearch(list, s); !found {
			list = slices.Insert(slices.Clip(list), i, s)
		}
	}
	return list
}

// Of returns the findings of the given kinds.
func (c *Coverage) Of(kinds ...FindingKind) []*Finding {
	return slices.DeleteFunc(slices.Clone(c.Findings), func(f *Finding) bool { return !slices.Contains(kinds, f.Kind) })
}

// RepairNeeding returns a pending repair that depends on member m, either now or after the draining
// members have stopped. It returns nil if there is none.
func RepairNeeding(s *state.State, healths []*clusterpb.Health, m *clusterpb.Member, now int64) *Finding {
	return cmp.Or(CoverageOf(s, healths, now).repairNeeding(m), coverageWithout(s, healths, AbsentOrDraining(healths), now).repairNeeding(m))
}

func (c *Coverage) repairNeeding(m *clusterpb.Member) *Finding {
	for _, f := range c.Of(Repairing) {
		if slices.Contains(f.needed, state.StoreOf(m.GetStore())) {
			return f
		}
	}
	return nil
}

// Losses returns the records that an operator must commit to accept all detected data loss.
func (c *Coverage) Losses() (all []*clusterpb.AcceptedLoss) {
	for _, f := range c.Of(Lost) {
		for _, l := range f.losses {
			all = state.AddLoss(all, l)
		}
	}
	return all
}

// limit returns a message that describes which queries need all remaining nodes or are
// already incomplete. It returns "" if queries tolerate another node failure.
func (c *Coverage) limit() string {
	w := c.weakest
	switch {
	case c.tolerance > 0:
		return ""
	case c.tolerance < 0:
		return "query results for " + c.weakestSamples() + " are already incomplete"
	}
	var needed, lacking []string
	for _, m := range c.st.Members() {
		store := state.StoreOf(m.GetStore())
		if w.Needs(store) {
			needed = append(needed, m.GetName())
		}
		if w.Verdict != coverage.Accepted && slices.Contains(w.Stores(coverage.Damaged, coverage.Cut), store) {
			lacking = append(lacking, m.GetName())
		}
	}
	text := "queries for " + c.weakestSamples() + " need " + state.ShortList(needed)
	switch len(lacking) {
	case 0:
		return text
	case 1:
		return text + " until " + lacking[0] + " has fetched its missing samples"
	default:
		return text + " until " + state.ShortList(lacking) + " have fetched their missing samples"
	}
}

// weakestSamples returns a noun phrase for the samples with the lowest failure tolerance, such as
// "recent samples of ring default".
func (c *Coverage) weakestSamples() string {
	if w := c.weakest; w.Period.End >= c.now && w.Ring != nil {
		return "recent samples of ring " + w.Ring.Spec.GetName()
	}
	return "samples up to " + state.TimeText(c.weakest.Period.End)
}
