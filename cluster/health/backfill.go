package health

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

const (
	backfillNeedsUpgrade = "the backfill needs cluster version 5: upgrade all nodes, also those that are being removed"
	unfinishedBackfill   = " has not finished its backfill"
	ownGap               = " has lost samples, and has not fetched them again"
)

// StillNeeded says why the samples of a store must be kept, whose node is being removed or whose
// blocks a custodian has. It returns nothing once the members that stay have copied them all, also
// those of deleted tenants that can be restored. now is the cluster time in Unix milliseconds.
func StillNeeded(s *state.State, store ring.Store, healths []*clusterpb.Health, now int64) (reasons []string) {
	if !s.Supports(state.Backfill) {
		return []string{backfillNeedsUpgrade}
	}
	copies, planner := reportedCopies(s, healths, AbsentOrDraining(healths)).remaining(s), coverage.NewPlanner(s, now)
	type key struct {
		tenant string
		ring   *state.Ring
	}
	judged := map[key][]coverage.Part{}
	s.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		for _, source := range coverage.Sources(s, t, coverage.Always, now) {
			k := key{copies.classOf(t), source.Ring}
			if source.Kind != coverage.Epochs {
				continue
			}
			parts, ok := judged[k]
			if !ok {
				view := coverage.View{State: s, Now: now, Tenant: k.tenant, Copies: copies.of(k.tenant, source.RingID())}
				parts = slices.DeleteFunc(view.Judge(coverage.Source{Ring: k.ring, Period: coverage.Always}), func(p coverage.Part) bool {
					return !p.Span.Holds(store) || awaited(s, planner, p) == ""
				})
				judged[k] = parts
			}
			if i := slices.IndexFunc(parts, func(p coverage.Part) bool { return p.Period.Touches(source.Period) }); i >= 0 {
				if why := awaited(s, planner, parts[i]); !slices.Contains(reasons, why) {
					reasons = append(reasons, why)
				}
			}
		}
	})
	return reasons
}

// awaited says what a part lacks among the copies that remain; "" if it lacks nothing.
func awaited(s *state.State, planner *coverage.Planner, p coverage.Part) string {
	if planner.LacksTargets(p.Ring, p.Span) {
		return "ring " + p.Ring.Spec.GetName() + " has epochs without a backfill target"
	}
	for _, t := range p.Targets {
		switch m := s.Holder(t.Store); {
		case !planner.Stays(p.Span, t.Store):
		case t.Level == coverage.Silent:
			return m.GetName() + " does not answer"
		case t.Pending:
			return m.GetName() + unfinishedBackfill
		case t.Level < coverage.Salvaged && p.Verdict >= coverage.Accepted: // also after an acceptance: the leaving node may have them
			return m.GetName() + ownGap
		}
	}
	if p.Verdict < coverage.Unavailable {
		return ""
	}
	return "the other nodes cannot answer for all samples of ring " + p.Ring.Spec.GetName()
}
