package health

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// neededByEachTenant is like StillNeeded, but shares no results between tenants.
func neededByEachTenant(s *state.State, store ring.Store, healths []*clusterpb.Health, now int64) (reasons []string) {
	copies, planner := reportedCopies(s, healths, AbsentOrDraining(healths)).remaining(s), coverage.NewPlanner(s, now)
	s.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		for _, source := range coverage.Sources(s, t, coverage.Always, now) {
			view := coverage.View{State: s, Now: now, Tenant: t.GetId(), Copies: copies.of(t.GetId(), source.RingID())}
			for _, p := range view.Judge(source) {
				why := coverageObstacle(s, planner, p)
				if why == "" || !p.Span.Holds(store) {
					continue
				}
				if !slices.Contains(reasons, why) {
					reasons = append(reasons, why)
				}
				break
			}
		}
	})
	return reasons
}

func TestEachTenantNeedsAStoreForItsOwnRetention(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	counts := map[int]bool{}
	for range 100 {
		k := &custodianCluster{history: newCluster(t, 3, 3)}
		for i := range 4 {
			k.do(&clusterpb.PutTenant{Id: fmt.Sprint("t", i), Spec: &clusterpb.TenantSpec{RetentionMs: new((1 + r.Int64N(40)) * state.Day)}})
		}
		for _, name := range []string{"n4", "n5", "n6"} {
			k.add(name)
			k.now += r.Int64N(15) * state.Day
		}
		store := k.leave(fmt.Sprint("n", 1+r.IntN(6)))
		k.do(&clusterpb.EmptyStore{Store: uint32(store)})
		k.copyEpochs()
		for range 5 {
			healths := k.healths()
			for _, h := range healths {
				if r.IntN(2) == 0 {
					h.Report.Watermarks = nil
				}
			}
			want := neededByEachTenant(k.state, store, healths, k.now)
			require.Equal(t, want, StillNeeded(k.state, store, healths, k.now))
			counts[len(want)] = true
			k.now += r.Int64N(10) * state.Day
		}
	}
	require.True(t, counts[0] && counts[1] && counts[2], "numbers of reasons: %v", counts)
}
