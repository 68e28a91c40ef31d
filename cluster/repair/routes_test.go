package repair

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// moveTenant moves the tenant to a new ring of n1, n2 and n3, which has fewer slots than the old ring.
func (b *testCluster) moveTenant(at time.Time) {
	b.t.Helper()
	old := b.State().Tenant("acme").GetRoute().GetRing()
	b.ApplyAt(at.UnixMilli(), &clusterpb.PutRing{Name: "own", Tenants: []string{"acme"}, Nodes: []string{"n1", "n2", "n3"}, ReplicationFactor: 3, Slots: 4})
	b.ApplyAt(at.Add(time.Second).UnixMilli(), &clusterpb.CloseRoutes{Ring: old, Through: b.State().Revision()})
	require.NotZero(b.t, b.State().Tenant("acme").GetPastRoutes()[0].GetClosed())
}

// onMovedTenant runs a test on five nodes. It passes f the time at which to move the tenant to
// another ring, 50 minutes into a past block time range.
func onMovedTenant(t *testing.T, f func(t *testing.T, b *testCluster, moved time.Time)) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) { f(t, newTestCluster(t, 5), inClosedWindow().Add(49*time.Minute)) })
}

func (b *testCluster) writeAll(from time.Time, without ...string) {
	for i := range series {
		b.write(i, from, 10, without...)
	}
}

// differences returns the result of Compare over the last five hours, by node.
func (b *testCluster) differences() map[string][]Difference {
	b.t.Helper()
	all := map[string][]Difference{}
	for _, p := range b.nodes {
		found, err := p.healer.Compare(b.t.Context(), Period{time.Now().Add(-5 * time.Hour).UnixMilli(), time.Now().UnixMilli()})
		require.NoError(b.t, err)
		if len(found) > 0 {
			all[p.Name] = found
		}
	}
	return all
}

func TestAMovedTenantIsNoDifference(t *testing.T) {
	onMovedTenant(t, func(t *testing.T, b *testCluster, moved time.Time) {
		b.writeAll(moved.Add(-30 * time.Minute))
		b.writeAll(moved.Add(-20 * time.Second))
		b.moveTenant(moved)
		b.writeAll(moved.Add(5 * time.Second))
		b.writeAll(moved.Add(30 * time.Minute))
		b.writeAll(moved.Add(-20 * time.Minute)) // late samples go to the new ring
		require.Empty(t, b.differences())
		b.checkAllWindows()
		for _, p := range b.nodes {
			require.Empty(t, p.missed.Stores(), p.Name)
		}
	})
}

func TestShortagesOfAMovedTenantAreFoundOnBothRings(t *testing.T) {
	onMovedTenant(t, func(t *testing.T, b *testCluster, moved time.Time) {
		b.writeAll(moved.Add(-30*time.Minute), "n4")
		b.moveTenant(moved)
		b.writeAll(moved.Add(30*time.Minute), "n2")
		require.Equal(t, []string{"n2", "n4"}, slices.Sorted(maps.Keys(b.differences())))
	})
}

// n4 was down while the tenant moved to another ring. The minutes that n4 must repair cover the
// entire outage, because other tenants kept writing.
func TestTheOldRingFetchesNothingThatWasWrittenAfterAMove(t *testing.T) {
	onMovedTenant(t, func(t *testing.T, b *testCluster, moved time.Time) {
		n4, from, to := b.nodes[3], moved.Add(-30*time.Minute), moved.Add(time.Hour)
		b.writeAll(from)
		want := b.samples(n4)
		require.NotEmpty(t, want)
		b.writeAll(from.Add(time.Minute), "n4")
		b.writeAll(moved.Add(9*time.Minute), "n4") // samples from a sender whose clock is ahead
		for s := range want {
			want[s] *= 3
		}
		b.moveTenant(moved)
		b.writeAll(moved.Add(30 * time.Minute))
		b.nodes[0].missed.Add(n4.Store, slices.Values(diff.MinutesBetween(from.UnixMilli(), to.UnixMilli())), ring.Period{Begin: from.UnixMilli(), End: to.UnixMilli()})
		require.NoError(t, n4.healer.round(t.Context()))
		require.Equal(t, want, b.samples(n4))
	})
}

// A repair fetches whole minutes, so n4 also gets the late samples that its sources received on the new ring.
func TestSamplesFetchedFromAnotherRouteAreNoDifference(t *testing.T) {
	onMovedTenant(t, func(t *testing.T, b *testCluster, moved time.Time) {
		n4, from := b.nodes[3], moved.Add(-30*time.Minute)
		b.writeAll(from, "n4")
		b.writeAll(from.Add(time.Minute), "n5")
		b.moveTenant(moved)
		b.writeAll(from.Add(20 * time.Second))
		minute := diff.MinutesBetween(from.UnixMilli(), from.UnixMilli())
		b.nodes[0].missed.Add(n4.Store, slices.Values(minute), ring.Period{Begin: from.UnixMilli(), End: from.UnixMilli()})
		require.NoError(t, n4.healer.round(t.Context()))
		require.Equal(t, 30, slices.Max(slices.Collect(maps.Values(b.samples(n4)))))

		found := b.differences()
		require.Equal(t, []string{"n5"}, slices.Collect(maps.Keys(found)))
		for _, d := range found["n5"] {
			require.Equal(t, from.Add(time.Minute).Truncate(time.Minute).UnixMilli(), d.From, "only the minute that n5 has missed")
		}
	})
}
