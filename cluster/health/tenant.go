package health

import (
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Tolerance is the number of arbitrary nodes that may still fail before some of a tenant's writes or
// queries fail. It is -1 if they fail already.
type Tolerance struct{ Writes, Queries int }

// TenantTolerance returns the failure tolerance of a tenant's own slots. Queries include the samples
// under its former routes. A draining member counts as stopped, but cannot make the result negative.
// now is the cluster time in Unix milliseconds.
func TenantTolerance(s *state.State, t *clusterpb.Tenant, healths []*clusterpb.Health, now int64) Tolerance {
	timeout := ContactTimeout(healths...)
	current := tenantToleranceWithout(s, t, healths, NotHeardFor(healths, timeout), now)
	drained := tenantToleranceWithout(s, t, healths, absentOrDrainingFor(healths, timeout), now)
	return Tolerance{min(current.Writes, max(drained.Writes, 0)), min(current.Queries, max(drained.Queries, 0))}
}

func tenantToleranceWithout(s *state.State, t *clusterpb.Tenant, healths []*clusterpb.Health, absent state.Absence, now int64) Tolerance {
	out := Tolerance{Writes: -1, Queries: len(s.Members()) - 1}
	if table := s.TableOf(t, t.GetRoute()); table != nil {
		present := s.PresentStores(absent.OrElse(RefusingSamples(healths)).OrElse(cannotOpen(healths, t.GetId())))
		out.Writes = len(s.Members())
		for i := range table.Slots() {
			slot := table.At(i)
			out.Writes = max(-1, min(out.Writes, present.Count(slot.Replicas, 0)-slot.Quorum))
		}
	}
	copies := reportedCopies(s, healths, absent)
	for _, source := range coverage.UnexpiredSources(s, t, coverage.Always, now, ExpiryTime(healths, now)) {
		view := coverage.View{State: s, Now: now, Tenant: t.GetId(), Copies: copies.of(t.GetId(), source.RingID())}
		for _, p := range view.Judge(source) {
			out.Queries = max(-1, min(out.Queries, p.Tolerance()))
		}
	}
	return out
}

// UnwritableTenants returns the sorted IDs of a ring's tenants that use a slot without a write
// quorum, and the number of all its tenants.
func UnwritableTenants(s *state.State, r *state.Ring, healths []*clusterpb.Health) (ids []string, all int) {
	present := s.PresentStores(NotHeardFor(healths, ContactTimeout(healths...)).OrElse(RefusingSamples(healths)))
	var below []int
	for i := range r.Table.Slots() {
		if slot := r.Table.At(i); present.Count(slot.Replicas, 0) < slot.Quorum {
			below = append(below, i)
		}
	}
	s.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if t.GetRoute().GetRing() != r.Spec.GetId() {
			return true
		}
		all++
		shards := ring.ShardsOf(t.GetId(), int(t.GetRoute().GetShards()), r.Table.Slots())
		if len(shards.Of(below)) > 0 {
			ids = append(ids, t.GetId())
		}
		return true
	})
	return ids, all
}
