package health

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

const (
	backfillNeedsUpgrade = "backfill requires cluster version 5: upgrade all nodes, including the nodes being removed"
	unfinishedBackfill   = " has not finished its backfill"
	ownGap               = " has lost samples and has not repaired them yet"
)

// StillNeeded returns the reasons why a departing store's samples must be kept. A store is
// departing if its node is being removed, or is gone and another member keeps its blocks. The
// result is empty once the remaining members have copied all its samples, including the samples of
// deleted tenants that can be restored. The now argument is the cluster time in Unix milliseconds.
func StillNeeded(s *state.State, store ring.Store, healths []*clusterpb.Health, now int64) (reasons []string) {
	if !s.Supports(state.Backfill) {
		return []string{backfillNeedsUpgrade}
	}
	copies, planner := reportedCopies(s, healths, AbsentOrDraining(healths)).remaining(s), coverage.NewPlanner(s, now)
	type key struct {
		tenant string
		source coverage.Source
	}
	judged := map[key][]coverage.Part{}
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
			parts, ok := judged[k]
			if !ok {
				view := coverage.View{State: s, Now: now, Tenant: k.tenant, Copies: copies.of(k.tenant, source.RingID())}
				parts = slices.DeleteFunc(view.Judge(k.source), func(p coverage.Part) bool {
					return !p.Span.Holds(store) || coverageObstacle(s, planner, p) == ""
				})
				judged[k] = parts
			}
			if i := slices.IndexFunc(parts, func(p coverage.Part) bool { return p.Period.Touches(source.Period) }); i >= 0 {
				if why := coverageObstacle(s, planner, parts[i]); !slices.Contains(reasons, why) {
					reasons = append(reasons, why)
				}
			}
		}
	})
	return reasons
}

// coverageObstacle returns the reason why the remaining members cannot yet serve a group of slots
// for a time range without the departing store, or "" if they can.
func coverageObstacle(s *state.State, planner *coverage.Planner, p coverage.Part) string {
	if planner.LacksTargets(p.Ring, p.Span) {
		return "ring " + p.Ring.Spec.GetName() + " has epochs without a backfill target"
	}
	for _, t := range p.Targets {
		switch m := s.Holder(t.Store); {
		case !planner.Stays(p.Span, t.Store):
		case t.Level == coverage.Silent:
			return m.GetName() + " is not responding"
		case t.Pending:
			return m.GetName() + unfinishedBackfill
		case t.Level < coverage.Salvaged && p.Verdict >= coverage.Accepted: // even if an operator has accepted the loss, the departing node may still have the samples that this store is missing
			return m.GetName() + ownGap
		}
	}
	if p.Verdict < coverage.Unavailable {
		return ""
	}
	return "the other nodes cannot serve all samples of ring " + p.Ring.Spec.GetName()
}
