package health

import (
	"iter"
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

const (
	unfinishedCopying = " has not finished copying"
	ownGap            = " has lost samples and has not repaired them yet"
)

// StillNeeded returns the reasons why a departing store's samples must be kept. A store is
// departing if its node is being removed, or is gone and another member keeps its blocks. The
// result is empty once the remaining members have copied all its samples, including the samples of
// deleted tenants that can be restored. The now argument is the cluster time in Unix milliseconds.
func StillNeeded(s *state.State, store ring.Store, healths []*clusterpb.Health, now int64) (reasons []string) {
	copies, planner := reportedCopies(s, healths, AbsentOrDraining(healths)).remaining(s), coverage.NewPlanner(s, now)
	type key struct {
		tenant string
		source coverage.Source
	}
	judged := map[key]*obstacles{}
	s.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		sources := coverage.Sources(s, t, coverage.Always, now)
		recovered := slices.ContainsFunc(sources, func(source coverage.Source) bool { return source.Kind == coverage.Recovery })
		for _, source := range sources {
			if recovered { // the recovery may have lost a change of the tenant's shards, so any slot may have its samples
				source.Shards = nil
			}
			k := key{copies.classOf(t), source.Within(coverage.Always)}
			if source.Kind != coverage.Epochs {
				continue
			}
			if judged[k] == nil {
				view := coverage.View{State: s, Now: now, Tenant: k.tenant, Copies: copies.of(k.tenant, source.RingID())}
				view.Skip = func(span *ring.Span) bool { return !span.Holds(store) }
				judged[k] = &obstacles{st: s, planner: planner, parts: view.Parts(k.source)}
			}
			if why := judged[k].firstIn(source.Period); why != "" && !slices.Contains(reasons, why) {
				reasons = append(reasons, why)
			}
		}
	})
	return reasons
}

// obstacles searches parts for a coverageObstacle. The leader asks in every round of a removal, and the first of
// thousands of parts usually has the answer.
type obstacles struct {
	st      *state.State
	planner *coverage.Planner
	parts   iter.Seq[coverage.Part]

	found    []coverage.Part // the parts with an obstacle, as far as they have been searched
	complete bool
}

// firstIn returns the first obstacle in a period, or "".
func (o *obstacles) firstIn(period ring.Period) string {
	if i := slices.IndexFunc(o.found, func(p coverage.Part) bool { return p.Period.Touches(period) }); i >= 0 {
		return coverageObstacle(o.st, o.planner, o.found[i])
	}
	if o.complete {
		return ""
	}
	o.found = nil
	for p := range o.parts {
		why := coverageObstacle(o.st, o.planner, p)
		if why == "" {
			continue
		}
		o.found = append(o.found, p)
		if p.Period.Touches(period) {
			return why
		}
	}
	o.complete = true
	return ""
}

// coverageObstacle returns the reason why the remaining members cannot yet serve a group of slots
// for a time range without the departing store, or "" if they can.
func coverageObstacle(s *state.State, planner *coverage.Planner, p coverage.Part) string {
	if planner.LacksTargets(p.Ring, p.Span) {
		return "ring " + p.Ring.Spec.GetName() + " has epochs without a copy target"
	}
	for _, t := range p.Targets {
		switch m := s.Holder(t.Store); {
		case !planner.Stays(p.Span, t.Store):
		case t.Level == coverage.Silent:
			return m.GetName() + " is not responding"
		case t.Pending:
			return m.GetName() + unfinishedCopying
		case t.Level < coverage.Salvaged && p.Verdict >= coverage.Accepted: // even if an operator has accepted the loss, the departing node may still have the samples that this store is missing
			return m.GetName() + ownGap
		}
	}
	if p.Verdict < coverage.Unavailable {
		return ""
	}
	return "the other nodes cannot serve all samples of ring " + p.Ring.Spec.GetName()
}
