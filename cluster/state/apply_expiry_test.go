package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// passTime lets time pass, and then commits the transitions that the leader would.
func (h *history) passTime(ms int64) {
	h.now += ms
	for rounds := 0; h.state.HasDueExpiry(h.now); rounds++ {
		require.Less(h.t, rounds, 30, "the transitions do not end")
		h.do(&clusterpb.EndDeletionDelays{})
	}
}

// stepEnds returns the ends of the final or the pending steps of tenant a, by their keep in days.
func (h *history) stepEnds(final bool) map[int64]int64 {
	ends := map[int64]int64{}
	for _, d := range h.state.Tenant("a").GetDeletions().GetRecords() {
		if IsExpiry(d) && (d.GetFinal() != 0) == final {
			require.NotContains(h.t, ends, d.GetKeepMs()/Day)
			ends[d.GetKeepMs()/Day] = d.GetEndMs()
		}
	}
	return ends
}

func (h *history) warnsOfList() bool { return h.state.Tenant("a").GetSeriesRetentionChange() != nil }

// listInForce returns a cluster whose tenant has kept the job agg for 1000 days, and the others for 4, for a day.
func listInForce(t *testing.T) *history {
	h := deletingCluster(t)
	h.do(&clusterpb.RaiseVersion{Version: NewestVersion})
	h.now = RoundDown(h.now, 14*Day) + 14*Day + hour
	h.do(putList(keepEntry("agg", 1000), keepEntry("", 4)))
	h.passTime(Day - minute)
	require.True(t, h.warnsOfList())
	require.Empty(t, h.stepEnds(true), "now does not skip the delay")
	h.passTime(Day + 2*minute)
	h.passTime(Day)
	require.False(t, h.warnsOfList())
	require.Len(t, h.stepEnds(true), 2)
	require.Empty(t, h.stepEnds(false))
	return h
}

func TestRoutineStepsAreSilentAndReplaceTheirPredecessors(t *testing.T) {
	h := listInForce(t)
	for range MaxTenantDeletions {
		h.deleteSeries("secret")
	}
	h.now += 2 * Day
	h.do(&clusterpb.EndDeletionDelays{})
	operators := RevisionWithoutSteps(h.state.Tenant("a").GetDeletions())
	for range 100 {
		before := h.state.Revision()
		h.passTime(12 * hour)
		require.False(t, h.warnsOfList())
		for keep, end := range h.stepEnds(true) {
			require.Less(t, end, h.now-keep*Day)
			require.Greater(t, end, h.now-keep*Day-expiryStep(keep*Day)-2*Day)
		}
		for revision := before + 1; revision <= h.state.Revision(); revision++ {
			require.Nil(t, h.state.Event(revision))
		}
		require.Equal(t, operators, RevisionWithoutSteps(h.state.Tenant("a").GetDeletions()), "a running query stays valid")
	}
}

func TestCorrectingAListInTimeErasesNothingAndEndsTheWarning(t *testing.T) {
	h := listInForce(t)
	before := h.stepEnds(true)
	h.do(putList(keepEntry("typo", 1000), keepEntry("", 4)))
	require.True(t, h.warnsOfList())
	h.passTime(20 * hour)
	require.NotEmpty(t, h.stepEnds(false))
	for _, d := range h.state.Tenant("a").GetDeletions().GetRecords() {
		if d.GetFinal() == 0 {
			h.refused(clusterpb.Refusal_UNSAFE, "id", &clusterpb.ChangeDeletion{Tenant: "a", Id: d.GetId(), Action: clusterpb.ChangeDeletion_UNDO})
		}
	}
	h.do(putList(keepEntry("another typo", 1000), keepEntry("", 4)))
	h.passTime(20 * hour)
	require.Equal(t, before, h.stepEnds(true), "each change restarts the delay")
	h.do(putList(keepEntry("agg", 1000), keepEntry("", 4)))
	require.False(t, h.warnsOfList())
	h.passTime(0)
	h.passTime(2 * Day)
	for _, d := range h.state.Tenant("a").GetDeletions().GetRecords() {
		require.False(t, d.GetKeepMs() == 4*Day && selects(d.GetSelectors()[0], map[string]string{"job": "agg"}), "%v", d)
	}
}

func TestALongerOrRemovedListDoesNotWarn(t *testing.T) {
	h := listInForce(t)
	before := h.stepEnds(true)
	h.do(putList(keepEntry("agg", 1000), keepEntry("slo", 500), keepEntry("", 30)))
	require.False(t, h.warnsOfList())
	h.passTime(Day)
	require.Equal(t, before[4], h.stepEnds(true)[4], "the former step keeps hiding its samples")
	h.do(putList())
	h.passTime(100 * Day)
	require.False(t, h.warnsOfList())
	require.Equal(t, before, h.stepEnds(true))
	require.Empty(t, h.stepEnds(false))
}

func TestAWrongClockAdvancesARuleByOneStepAtATime(t *testing.T) {
	h := listInForce(t)
	before, right := h.stepEnds(true), h.now
	h.passTime(365 * Day)
	require.Equal(t, before[4]+2*Day, h.stepEnds(false)[4])
	h.now = right
	h.passTime(0)
	require.Empty(t, h.stepEnds(false))
	require.Equal(t, before, h.stepEnds(true))
}

func TestARestoredClusterWarnsAndWaitsAgain(t *testing.T) {
	claim := func(h *history, next *clusterpb.BucketClaim) {
		h.do(&clusterpb.ClaimBucket{Former: h.state.Cluster().GetBucketClaim(), Next: next})
	}
	for name, restore := range map[string]func(*history){
		"a recovery":         func(h *history) { h.do(&clusterpb.RecoverCluster{Node: "n1", Known: h.rev, KnownMs: h.now}) },
		"a copied directory": func(h *history) { claim(h, &clusterpb.BucketClaim{Instance: 2}) },
		"a take-over": func(h *history) {
			claim(h, &clusterpb.BucketClaim{Instance: 1, Other: &clusterpb.OtherInstance{Alive: true}})
			h.passTime(30 * Day)
			claim(h, &clusterpb.BucketClaim{Instance: 1, TakenMs: h.now})
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := listInForce(t)
			claim(h, &clusterpb.BucketClaim{Instance: 1})
			before := h.stepEnds(true)
			h.passTime(Day)
			h.passTime(20 * hour)
			require.NotEmpty(t, h.stepEnds(false))
			restore(h)
			h.passTime(0)
			h.passTime(Day - minute)
			require.True(t, h.warnsOfList())
			require.Equal(t, before, h.stepEnds(true))
			h.passTime(2 * minute)
			require.False(t, h.warnsOfList())
			require.Greater(t, h.stepEnds(true)[4], before[4])
		})
	}
}
