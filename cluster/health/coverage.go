package health

import (
	"cmp"
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Coverage is the judgement about the copies of all tenants, by the members' heartbeats.
type Coverage struct {
	// Findings are the faults, the worst first.
	Findings []*Finding

	st      *state.State
	now     int64
	planner *coverage.Planner
	// tolerance is how many nodes may fail before some query gets 503, and weakest is the newest
	// part that limits it.
	tolerance int
	weakest   coverage.Part
}

// CoverageOf judges the copies as a query would find them now. now is the cluster time in Unix
// milliseconds.
func CoverageOf(s *state.State, healths []*clusterpb.Health, now int64) *Coverage {
	return coverageWithout(s, healths, NotHeardFor(healths, ContactTimeout(healths...)), now)
}

// coverageWithout judges the copies while some members are absent.
func coverageWithout(s *state.State, healths []*clusterpb.Health, absent state.Absence, now int64) *Coverage {
	return judgeAll(s, reportedCopies(s, healths, absent), now, ExpiryTime(healths, now))
}

// judged are the parts of a source over all time.
type judged struct {
	// faults are the parts with a finding, merged where only the slots differ.
	faults []fault
	// unprovable are the gaps that cannot end, because no read quorum can confirm a fetch.
	unprovable []storePeriod
}

type storePeriod struct {
	store ring.Store
	ring.Period
}

// judgeAll judges each ring once for all tenants, and again for each tenant that is named in a gap
// or an accepted loss.
func judgeAll(s *state.State, copies *allCopies, now, expiry int64) *Coverage {
	c := &Coverage{st: s, now: now, planner: coverage.NewPlanner(s, now), tolerance: len(s.Members())}
	type key struct {
		tenant string
		source coverage.Source
	}
	known := map[key]*judged{}
	judge := func(tenant string, source coverage.Source) *judged {
		if source.Kind == coverage.Epochs {
			source.Period = coverage.Always
		}
		k := key{tenant, source}
		if known[k] == nil {
			view := coverage.View{State: s, Now: now, Tenant: tenant, Copies: copies.of(tenant, source.RingID())}
			known[k] = c.summarise(view.Judge(source))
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
				if !deleted || faults[i].kind == Lost { // nobody reads a deleted tenant, but backfills and removals wait for it
					c.add(t.GetId(), class, source.Period, &faults[i], unprovable)
				}
			}
		}
	})
	slices.SortStableFunc(c.Findings, func(a, b *Finding) int { return int(b.Kind - a.Kind) })
	return c
}

// summarise notes the tolerance of some parts and returns their faults. Losses limit the tolerance
// only if a tenant has samples of their time; see add.
func (c *Coverage) summarise(parts []coverage.Part) *judged {
	j := &judged{}
	for _, p := range parts {
		lost := p.Verdict == coverage.Lost || p.Verdict == coverage.Accepted
		if !lost {
			c.limitTolerance(p)
		}
		f, ok := c.faultOf(p)
		if !ok {
			continue
		}
		if lost {
			// A store's gap covers all slots and whole blocks, and its reach extends it further.
			reach := c.st.Reach()
			for _, s := range f.stores {
				j.unprovable = addPeriod(j.unprovable, storePeriod{s, reach(reach(p.Period)).Widen(state.Day)})
			}
		}
		j.faults = f.addTo(j.faults)
	}
	return j
}

// addPeriod adds a period to a list, and merges it with those of its store that it touches.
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

// union adds stores to an ascending list.
func union(list []ring.Store, more ...ring.Store) []ring.Store {
	for _, s := range more {
		if i, found := slices.BinarySearch(list, s); !found {
			list = slices.Insert(slices.Clip(list), i, s)
		}
	}
	return list
}

// Of returns the findings of some kinds.
func (c *Coverage) Of(kinds ...FindingKind) []*Finding {
	return slices.DeleteFunc(slices.Clone(c.Findings), func(f *Finding) bool { return !slices.Contains(kinds, f.Kind) })
}

// RepairNeeding returns a repair that cannot do without a member, now or once the members that drain
// have stopped. It returns nil if there is none.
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

// Losses returns the records that accept all named losses.
func (c *Coverage) Losses() (all []*clusterpb.AcceptedLoss) {
	for _, f := range c.Of(Lost) {
		for _, l := range f.losses {
			all = state.AddLoss(all, l)
		}
	}
	return all
}

// limit says which answers need every node that is left, or are incomplete. It is empty if a node
// may fail.
func (c *Coverage) limit() string {
	w := c.weakest
	switch {
	case c.tolerance > 0:
		return ""
	case c.tolerance < 0:
		return "answers about " + c.weakestSamples() + " are incomplete already"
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
	text := "answers about " + c.weakestSamples() + " need " + state.ShortList(needed)
	switch len(lacking) {
	case 0:
		return text
	case 1:
		return text + " until " + lacking[0] + " has fetched what it lacks"
	default:
		return text + " until " + state.ShortList(lacking) + " have fetched what they lack"
	}
}

// weakestSamples describes the samples of the weakest part, after "answers about".
func (c *Coverage) weakestSamples() string {
	if w := c.weakest; w.Period.End >= c.now && w.Ring != nil {
		return "recent samples of ring " + w.Ring.Spec.GetName()
	}
	return "samples until " + state.TimeText(c.weakest.Period.End)
}
