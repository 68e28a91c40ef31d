package leader

import (
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxStepForCA is the largest recent jump of the cluster time that still allows creating a CA. The
// CA's validity starts at the earlier of the times before and after the jump, so the jump can shorten
// its remaining lifetime.
const maxStepForCA = 365 * 24 * time.Hour

// refuseDuringStep refuses a change that would do lasting harm if the recent jump of the cluster
// time turned out to be wrong. now is the time after the jump.
func refuseDuringStep(st *state.State, cmd *clusterpb.Command, now time.Time, step time.Duration) *clusterpb.Refusal {
	harm := ""
	switch {
	case step == 0:
	case cmd.GetRotateCa() != nil && step.Abs() > maxStepForCA:
		harm = "the new CA could get a wrong date"
	case step < 0 && st.FreesDisk(cmd) && cmd.GetDropBlocks() == nil && !cmd.GetPutTenant().GetNow() && !cmd.GetPutSettings().GetNow() && !cmd.GetDeleteTenant().GetNow():
		harm = "the period for undoing this change could end early"
	case step < 0 && st.ShortensSeriesRetention(cmd):
		harm = "the period for undoing this change could end early"
	case cmd.GetDeleteSeries() != nil:
		harm = "the deletion could get a wrong end, or become final early"
	case step > 0 && (cmd.GetIssueCertificate() != nil || cmd.GetRevokeCertificate() != nil):
		// Issuing or revoking a certificate also drops the records of expired certificates, which a
		// forward clock jump could make happen too early.
		if slices.ContainsFunc(st.Cluster().GetIssued(), func(i *clusterpb.IssuedCertificate) bool {
			return now.Add(-step).UnixMilli() < i.GetExpiresMs() && i.GetExpiresMs() <= now.UnixMilli()
		}) {
			harm = "certificates that may still be valid would be forgotten"
		}
	}
	if harm == "" {
		return nil
	}
	return state.Unsafe("", "the cluster time has jumped by %v, so %s: correct the clocks; if they are right, try again in an hour", step.Round(time.Second), harm)
}
