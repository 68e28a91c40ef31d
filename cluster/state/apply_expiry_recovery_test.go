package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// keepingAllFor returns a spec with one catch-all.
func keepingAllFor(keep int64) *clusterpb.TenantSpec {
	return &clusterpb.TenantSpec{SeriesRetention: &clusterpb.SeriesRetention{Rules: []*clusterpb.SeriesRetentionRule{{KeepMs: keep}}}}
}

func clusterWithSeriesRetention(t *testing.T) *history {
	h := newCluster(t, 3, 3)
	h.do(&clusterpb.RaiseVersion{Version: 9})
	return h
}

// runDueExpiries does the leader's task.
func (h *history) runDueExpiries() {
	for i := 0; h.state.HasDueExpiry(h.now); i++ {
		require.Less(h.t, i, 100)
		h.do(&clusterpb.EndDeletionDelays{})
	}
}

// finalSteps describes the expiries of tenant a that cannot be undone.
func (h *history) finalSteps() (texts []string) {
	for _, d := range h.state.Tenant("a").GetDeletions().GetRecords() {
		if IsExpiry(d) && d.GetFinal() != 0 {
			texts = append(texts, "keep "+durationText(d.GetKeepMs())+" until "+TimeText(d.GetEndMs()))
		}
	}
	return texts
}

func (h *history) awaitExpiries() {
	h.runDueExpiries()
	h.now += h.state.DeletionDelay() + minute
	h.runDueExpiries()
}

func TestANewerReportRemovesTheListOfARecoveredTenant(t *testing.T) {
	h := clusterWithSeriesRetention(t)
	backup := h.state
	h.do(&clusterpb.PutTenant{Id: "a", Spec: keepingAllFor(7 * Day)})
	older := h.state
	h.do(&clusterpb.PutTenant{Id: "a"})
	newer := h.state
	report := h.recoverDeletions(backup)
	report("n2", older)
	report("n3", newer)
	h.awaitExpiries()
	require.Empty(t, h.finalSteps())
}

func TestAReportThatUndeletesATenantAlsoRemovesItsList(t *testing.T) {
	h := clusterWithSeriesRetention(t)
	h.do(&clusterpb.PutTenant{Id: "a"})
	h.do(&clusterpb.PutTenant{Id: "a", Spec: keepingAllFor(7 * Day)})
	h.do(&clusterpb.DeleteTenant{Id: "a"})
	backup := h.state
	h.do(&clusterpb.PutTenant{Id: "a", Undelete: true})
	former := h.state
	h.recoverDeletions(backup)("n2", former)
	h.awaitExpiries()
	require.Empty(t, h.finalSteps())
}

func TestAReportRemovesAListAfterAnUnrelatedChangeOfTheTenant(t *testing.T) {
	h := clusterWithSeriesRetention(t)
	h.do(&clusterpb.PutTenant{Id: "a"})
	h.do(&clusterpb.PutTenant{Id: "a", Spec: keepingAllFor(7 * Day)})
	backup := h.state
	h.do(&clusterpb.PutTenant{Id: "a"})
	former := h.state
	report := h.recoverDeletions(backup)
	h.do(&clusterpb.PutTenant{Id: "a", State: clusterpb.TenantState_TENANT_SUSPENDED, Spec: keepingAllFor(7 * Day)})
	report("n2", former)
	h.awaitExpiries()
	require.Empty(t, h.finalSteps())
}

// The nodes start from backups of their data directories. They cannot reach the bucket, whose claim would show that the
// control state is outdated, for longer than the leader distrusts the jump of its clock.
func TestARestoredClusterMakesNoStepFinalBeforeItHasCheckedItsClaim(t *testing.T) {
	h := clusterWithSeriesRetention(t)
	h.do(&clusterpb.ClaimBucket{Next: &clusterpb.BucketClaim{Instance: h.now, Counter: 1}})
	h.do(&clusterpb.PutTenant{Id: "a"})
	h.do(&clusterpb.PutTenant{Id: "a", Spec: keepingAllFor(7 * Day)})
	h.runDueExpiries()
	backup := h.state
	h.do(&clusterpb.PutTenant{Id: "a"})
	h.now += h.state.DeletionDelay() + Day

	h.state, h.rev = backup, backup.Revision()
	h.runDueExpiries()
	require.Empty(t, h.finalSteps())
}

func TestTheListOfATenantThatIsCreatedAgainAfterARecoveryWarns(t *testing.T) {
	h := clusterWithSeriesRetention(t)
	backup := h.state
	h.do(&clusterpb.PutTenant{Id: "a"}) // its blocks stay in the bucket, and the next incarnation reads them
	h.recoverDeletions(backup)
	h.do(&clusterpb.PutTenant{Id: "a", Spec: keepingAllFor(7 * Day)})
	require.NotNil(t, h.state.Tenant("a").GetSeriesRetentionChange())
}

func TestRaisingTheRetentionTogetherWithACatchAllOfTheFormerRetentionDoesNotWarn(t *testing.T) {
	h := clusterWithSeriesRetention(t)
	h.do(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{RetentionMs: new(15 * Day), BucketRetentionMs: new(90 * Day)}})
	h.now += h.state.DeletionDelay() + minute
	h.do(&clusterpb.EndDeletionDelays{})
	spec := keepingAllFor(90 * Day)
	spec.RetentionMs, spec.BucketRetentionMs = new(15*Day), new(5*365*Day)
	h.do(&clusterpb.PutTenant{Id: "a", Spec: spec})
	require.Nil(t, h.state.Tenant("a").GetSeriesRetentionChange())
}
