package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// recoverDeletions recovers the cluster from a backup, and returns a function with which a node reports a former state.
func (h *history) recoverDeletions(backup *State) (report func(node string, former *State)) {
	cmd := command(&clusterpb.RecoverCluster{Node: "n1", Known: backup.Revision()})
	cmd.TimeMs = h.now
	h.state, _ = backup.Apply(backup.Revision()+RevisionGap, cmd)
	h.rev = h.state.Revision()
	recovery := h.rev
	return func(node string, former *State) {
		h.do(&clusterpb.ReportFormerState{
			Recovery: recovery, Store: h.state.Member(node).GetStore(), Revision: former.Revision(), Last: true,
			Tenants: []*clusterpb.FormerTenant{{Tenant: former.Tenant("a"), Quorum: 2}},
		})
	}
}

func (h *history) deleteSeriesFinally(value string) (forget *clusterpb.ChangeDeletion) {
	forget = h.deleteSeries(value)
	forget.Action = clusterpb.ChangeDeletion_FORGET
	h.now += 2 * h.state.DeletionDelay()
	h.do(&clusterpb.EndDeletionDelays{})
	return forget
}

// An operator forgets a deletion in order to write correct samples for its times.
func TestARecoveryKeepsNoDeletionThatWasForgottenInTheLostTime(t *testing.T) {
	h := deletingCluster(t)
	forget := h.deleteSeriesFinally("forgotten")
	h.deleteSeriesFinally("kept")
	backup := h.state
	h.do(forget)
	former := h.state
	h.recoverDeletions(backup)("n2", former)
	require.Equal(t, map[string]bool{"kept": true}, h.finalByValue())
}

func TestASecondReportRestoresNoForgottenDeletion(t *testing.T) {
	h := deletingCluster(t)
	backup := h.state
	forget := h.deleteSeriesFinally("x")
	older := h.state
	h.do(&clusterpb.PutTenant{Id: "b"})
	newer := h.state
	report := h.recoverDeletions(backup)
	report("n2", older)
	h.do(forget)
	report("n3", newer)
	require.Empty(t, h.finalByValue())
}

func TestARecoveryRestartsTheDelayOfADeletedTenantsSeries(t *testing.T) {
	h := deletingCluster(t)
	undo := h.deleteSeries("x")
	h.do(&clusterpb.DeleteTenant{Id: "a"})
	backup := h.state
	h.do(&clusterpb.UndeleteTenant{Id: "a"})
	h.do(undo)
	former := h.state
	h.now += 2 * h.state.DeletionDelay()
	report := h.recoverDeletions(backup)
	h.do(&clusterpb.UndeleteTenant{Id: "a"})
	h.do(&clusterpb.EndDeletionDelays{})
	report("n2", former)
	require.Empty(t, h.finalByValue())
}
