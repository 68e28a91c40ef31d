package health

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// recordUploads acts as a leader whose members have uploaded all but three hours, and have the given gaps. It
// reports whether the progress has advanced.
func (k *custodianCluster) recordUploads(gaps ...coverage.Gap) bool {
	all := k.healths()
	for _, h := range all {
		h.Report.HasBucket, h.Report.Uploads = true, &clusterpb.UploadProgress{WrittenMs: k.now, BeforeMs: k.now - 3*hour}
		h.Report.Gaps = coverage.Report(k.state, k.now, func(*clusterpb.Tenant) []coverage.Gap { return gaps })
	}
	cmd := Uploads(k.state, all, k.now, 0)
	if cmd != nil {
		k.do(cmd)
	}
	return cmd.GetProgress() != nil
}

func uploadingCluster(t *testing.T, nodes int) *custodianCluster {
	k := keepersAt(t, 3, nodes)
	k.do(&clusterpb.PutTenant{Id: "acme"})
	k.now += 100 * state.Day
	require.True(t, k.recordUploads())
	return k
}

func TestLostDisksLeaveARecordOfTheTimesThatWereNotUploaded(t *testing.T) {
	for _, accept := range []bool{true, false} {
		k := uploadingCluster(t, 3)
		k.replace("n1")
		k.spread(state.DefaultRing)
		require.True(t, k.recordUploads())
		require.Empty(t, k.state.Tenant("acme").GetBucketLosses(), "two replicas are left")

		lostAt := k.now
		k.replace("n2")
		k.spread(state.DefaultRing)
		k.now += state.Day
		require.False(t, k.recordUploads(), "the disks may still be restored")
		require.Empty(t, k.state.Tenant("acme").GetBucketLosses())
		if accept {
			k.do(&clusterpb.AcceptLoss{Losses: CoverageOf(k.state, k.healths(), k.now).Losses()})
		} else {
			k.now += k.state.LongestRetention()
		}
		require.True(t, k.recordUploads())
		losses := k.state.Tenant("acme").GetBucketLosses()
		require.Len(t, losses, 1)
		require.InDelta(t, lostAt-3*hour, losses[0].GetBeginMs(), float64(hour/60))
		require.InDelta(t, k.state.ReachOf(nil)(ring.Period{Begin: lostAt, End: lostAt}).End, losses[0].GetEndMs(), float64(hour/60))
	}
}

func TestAPowerCutIsRecordedAfterItsRepairAndItsRetention(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		k := uploadingCluster(t, nodes)
		k.do(&clusterpb.PutTenant{Id: "acme", Spec: &clusterpb.TenantSpec{Durability: new(state.DurabilityWrite)}})
		cut := coverage.Gap{Period: ring.Period{Begin: k.now, End: k.now + 10_000}, Level: coverage.Fetched}
		k.now += 20 * state.Day
		require.True(t, k.recordUploads(cut))
		losses, want := k.state.Tenant("acme").GetBucketLosses(), k.state.ReachOf(nil)(cut.Period)
		require.Len(t, losses, 1)
		require.Equal(t, want, ring.Period{Begin: losses[0].GetBeginMs(), End: losses[0].GetEndMs()})
		require.Empty(t, coverage.Report(k.state, k.now, func(*clusterpb.Tenant) []coverage.Gap { return []coverage.Gap{cut} }))
	}
}

func TestManyLossesStayCoveredByABoundedList(t *testing.T) {
	var all []*clusterpb.BucketLoss
	for i := range int64(100) {
		all = state.MergeBucketLosses(all, &clusterpb.BucketLoss{BeginMs: 10 * i * i, EndMs: 10*i*i + 1})
	}
	require.Len(t, all, 32)
	require.Equal(t, []int64{0, 10*68*68 + 1, 10 * 69 * 69}, []int64{all[0].GetBeginMs(), all[0].GetEndMs(), all[1].GetBeginMs()})
}
