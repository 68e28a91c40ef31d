package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// The senders' clocks are ahead, so the lost samples have future timestamps, which the tenant's
// limits allow.
func TestAGapHasSamplesAheadOfTheClock(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, now := b.nodes[1], time.Now()
		for i := range series {
			b.write(i, now.Add(4*time.Minute), 60, "n2")
		}
		require.NoError(t, n2.DB.Gaps().Declare(now.Add(-time.Minute), now))
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.Empty(t, n2.DB.Gaps().All())
		b.requireCopies(series, 60)
	})
}

// If a damaged block's time range is unreadable, several months count as possibly lost. The repair
// of recently missed writes must not wait until all of that time has been compared.
func TestALongGapIsComparedInParts(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, asked := b.nodes[1], 0
		b.down["n3"] = true
		b.serve(b.nodes[0], stubDigests{digests: func(_ *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
			asked++
			return stream.Send(&peerpb.TenantDigest{})
		}})
		require.NoError(t, n2.DB.Gaps().Declare(time.Unix(0, 0), time.Now()))
		for asked < 10*12 { // ten days of two-hour windows
			before := asked
			require.NoError(t, n2.healer.fillGaps(t.Context()))
			require.Greater(t, asked, before)
			require.Less(t, asked, before+30)
		}
	})
}

// The healer postpones the repair of lost samples while too few replicas are reachable, and
// completes it as soon as another replica returns.
func TestAGapEndsOnceTheOthersAreBack(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		n2, from := b.nodes[1], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n2")
		}
		require.NoError(t, n2.DB.Gaps().Declare(from, from.Add(time.Minute)))
		b.down["n3"] = true
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
		}
		require.NotEmpty(t, n2.DB.Gaps().All())
		b.down["n3"] = false
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.Empty(t, n2.DB.Gaps().All())
		b.requireCopies(series, 60)
	})
}

// The healer does not repair samples older than maxLookback, so reads must still report that part
// of the lost time range as incomplete.
func TestOnlyTheComparedPartOfAGapEnds(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, now := b.nodes[1], time.Now()
		old := now.Add(-maxLookback - 48*time.Hour)
		require.NoError(t, n2.DB.Gaps().Declare(old, now))
		for range 31 { // each fillGaps call compares one day of the lost time range
			require.NoError(t, n2.healer.fillGaps(t.Context()))
		}
		left := n2.DB.Gaps().All()
		require.Len(t, left, 1)
		require.Equal(t, old.UnixMilli(), left[0].Mint)
		require.Less(t, left[0].Maxt, now.Add(-maxLookback+24*time.Hour).UnixMilli())
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.Equal(t, left, n2.DB.Gaps().All())
	})
}

// A deleted tenant is not repaired, so its loss of samples must still be on record when the tenant
// is restored.
func TestTheGapOfADeletedTenantStays(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, from := b.nodes[1], time.Now().Add(-10*time.Minute)
		for i := range series {
			b.write(i, from, 60, "n2")
		}
		deleted := func(yes bool) {
			for _, p := range b.nodes {
				p.DB.SetTenants([]tsdb.Settings{{Key: b.key, Deleted: yes}}, nil)
			}
		}
		require.NoError(t, n2.DB.Gaps().Declare(from, from.Add(time.Minute)))
		b.Apply(&clusterpb.DeleteTenant{Id: "acme"})
		deleted(true)
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.Len(t, n2.DB.Status(b.key).Gaps, 1)

		b.Apply(&clusterpb.UndeleteTenant{Id: "acme"})
		deleted(false)
		clear(n2.healer.gapAttempts)
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.Empty(t, n2.DB.Gaps().All())
		b.requireCopies(series, 60)
	})
}

// Samples that a deleted tenant missed are fetched when the tenant is restored.
func TestWhatADeletedTenantMissedIsNotForgotten(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, from := b.nodes[1], time.Now().Add(-10*time.Minute)
		for i := range series {
			b.write(i, from, 60, "n2")
		}
		b.missing("n1", "n2", from, 2)
		b.Apply(&clusterpb.DeleteTenant{Id: "acme"})
		for range 2 {
			require.NoError(t, n2.healer.round(t.Context()))
			require.Empty(t, b.nodes[0].missed.Stores())
			require.Empty(t, n2.missed.Stores())
		}
		b.Apply(&clusterpb.UndeleteTenant{Id: "acme"})
		require.NoError(t, n2.healer.round(t.Context()))
		b.requireCopies(series, 60)
		require.Empty(t, n2.missed.Stores())
		require.Empty(t, n2.healer.uncompared.tenants)
	})
}

func TestTheGapOfATenantThatIsDeletedMeanwhileStays(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, from := b.nodes[1], time.Now()
		b.serve(b.nodes[0], stubDigests{digests: func(_ *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
			if b.State().Tenant("acme") != nil {
				b.Apply(&clusterpb.DeleteTenant{Id: "acme"})
			}
			return stream.Send(&peerpb.TenantDigest{Error: tsdb.ErrUnknownTenant.Error()})
		}})
		require.NoError(t, n2.DB.Gaps().Declare(from, from))
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.Len(t, n2.DB.Status(b.key).Gaps, 1)
	})
}

// A time range with lost samples is reported to the other members until it is repaired or has
// expired.
func TestOtherMembersKnowOfAGap(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, from := b.nodes[1], time.Now().Add(-10*time.Minute)
		for i := range series {
			b.write(i, from, 60, "n2")
		}
		require.Empty(t, n2.healer.Gaps())
		require.NoError(t, n2.DB.Gaps().Declare(from, from.Add(time.Minute)))
		got := n2.healer.Gaps()
		require.Len(t, got, 1)
		require.Equal(t, b.State().Ring("main").Spec.GetId(), got[0].GetRing())
		require.Equal(t, from.UnixMilli(), got[0].GetBeginMs())
		require.GreaterOrEqual(t, got[0].GetEndMs(), from.Add(time.Minute).UnixMilli())

		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.Empty(t, n2.healer.Gaps())

		gaps, tooOld := n2.DB.Gaps(), time.Now().Add(maxLookback+24*time.Hour)
		require.NoError(t, gaps.Declare(from, from.Add(time.Hour)))
		require.Equal(t, from.Add(time.Hour).UnixMilli(), gapsByRing(b.State(), gaps, time.Now())[0].GetEndMs()) // the reported range matches the range that queries treat as incomplete
		require.Empty(t, gapsByRing(b.State(), gaps, tooOld))
		b.Apply(&clusterpb.DeleteTenant{Id: "acme"})
		require.NotEmpty(t, gapsByRing(b.State(), gaps, time.Now()), "the tenant can be restored")
	})
}
