package health

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// expireRound acts as leader.Term.Expire, with members that have uploaded all samples older than lagMs.
func (k *custodianCluster) expireRound(all []*clusterpb.Health, lagMs int64) {
	for _, h := range all {
		h.Report.HasBucket, h.Report.Uploads = true, &clusterpb.UploadProgress{WrittenMs: k.now, BeforeMs: k.now - lagMs}
	}
	before := k.now - k.state.LongestRetention() - state.Day
	if cmd := Uploads(k.state, all, k.now, before); cmd != nil {
		k.do(cmd)
	}
	k.do(&clusterpb.Expire{EpochsBeforeMs: before})
}

func TestBucketLossSurvivesTheRemovalOfTheDamagedNode(t *testing.T) {
	k := keepersAt(t, 1, 2)
	k.do(&clusterpb.PutTenant{Id: "acme"})
	k.now += 100 * state.Day
	require.True(t, k.recordUploads())
	gap := ring.Period{Begin: k.now - hour, End: k.now}
	losses := CoverageOf(k.state, k.withGaps(map[string][]ring.Period{"n2": {gap}}), k.now).Losses()
	require.NotEmpty(t, losses)
	k.do(&clusterpb.AcceptLoss{Losses: losses})
	k.do(&clusterpb.EmptyStore{Store: uint32(k.leave("n2")), InBucket: true})
	k.copyEpochs()
	k.do(&clusterpb.RemoveMember{Name: "n2"})
	all := k.healths()
	require.NotEmpty(t, all[0].GetReport().GetWatermarks())
	for _, w := range all[0].GetReport().GetWatermarks() {
		w.Gaps = []*clusterpb.Gap{{BeginMs: gap.Begin, EndMs: gap.End, Salvaged: true}}
	}
	k.expireRound(all, 3*hour)
	require.NotEmpty(t, k.state.Tenant("acme").GetBucketLosses())
}

func TestBucketLossExcludesUploadedTimesAfterABackfill(t *testing.T) {
	k := uploadingCluster(t, 3)
	lostAt := k.now
	for _, name := range []string{"n1", "n2"} {
		k.replace(name)
		k.spread(state.DefaultRing)
	}
	k.do(&clusterpb.AcceptLoss{Losses: CoverageOf(k.state, k.healths(), k.now).Losses()})
	k.expireRound(k.healths(), 10*state.Day) // a copied block is not in the ledger yet
	k.now += hour
	k.expireRound(k.healths(), 3*hour)
	require.LessOrEqual(t, (lostAt-k.state.Tenant("acme").GetBucketLosses()[0].GetBeginMs())/hour, int64(4), "hours before the loss")
}

func TestBucketLossIsRecordedForAllTenantsWhenAnEpochExpires(t *testing.T) {
	k := uploadingCluster(t, 3)
	for i := range 5000 {
		k.do(&clusterpb.PutTenant{Id: fmt.Sprint("t", i)})
	}
	k.now += hour
	k.replace("n1")
	k.spread(state.DefaultRing)
	k.now += k.state.LongestRetention() + state.Day - hour
	for range 3 {
		k.expireRound(k.healths("n2"), 3*hour)
		k.now += 2 * hour
	}
	recorded := 0
	k.state.WalkTenantsWithData(func(t *clusterpb.Tenant) { recorded += min(len(t.GetBucketLosses()), 1) })
	require.Equal(t, 5001, recorded)
}

func TestBucketLossIgnoresPowerCutsAtDifferentTimes(t *testing.T) {
	k := uploadingCluster(t, 3)
	all := k.healths()
	for i, at := range []int64{k.now - 120_000, k.now - 30_000} {
		all[i].Report.Gaps = []*clusterpb.Gap{{BeginMs: at, EndMs: at + 10_000, PowerCut: true}}
	}
	k.expireRound(all, 3*hour)
	k.now += hour
	k.expireRound(k.healths(), 3*hour) // both gaps are repaired from complete replicas
	require.Empty(t, k.state.Tenant("acme").GetBucketLosses())
}

func TestBucketLossIgnoresAPowerCutOfAnFsyncTenantAfterARemoval(t *testing.T) {
	k := uploadingCluster(t, 4)
	k.do(&clusterpb.PutTenant{Id: "safe", Spec: &clusterpb.TenantSpec{Durability: new(state.DurabilityFsync)}})
	k.do(&clusterpb.ConfirmFsync{Through: k.rev})
	k.now += state.Day
	cut := coverage.Gap{Period: ring.Period{Begin: k.now, End: k.now + 10_000}, Level: coverage.Cut}
	k.recordUploads(cut)
	require.Empty(t, k.state.Tenant("safe").GetBucketLosses(), "before the removal")
	k.do(&clusterpb.EmptyStore{Store: uint32(k.leave("n4")), InBucket: true})
	k.do(&clusterpb.RemoveMember{Name: "n4"})
	k.recordUploads(cut)
	require.Empty(t, k.state.Tenant("safe").GetBucketLosses(), "after the removal")
}
