package admin

import (
	"context"
	"net/http"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Expiring counts blocks on the disks of all nodes, each copy separately.
type Expiring struct {
	Blocks int64 `json:"blocks"`
	Bytes  int64 `json:"bytes"`
	// NotInBucket is the number of these blocks that have not been uploaded.
	NotInBucket int64 `json:"not_in_bucket"`
	// Unmeasured lists the nodes that did not respond.
	Unmeasured []string `json:"unmeasured,omitempty"`
}

// ShorterRetention describes what a change of a retention deletes.
type ShorterRetention struct {
	// From is the retention that was in force, and To the new one. 0s is unlimited.
	From duration `json:"from"`
	To   duration `json:"to"`
	// Before is the time before which samples are deleted.
	Before string `json:"before"`
	Expiring
	// Until is when the deletion begins; it is left out if that is at once.
	Until string `json:"until,omitempty"`
}

// skipsRetentionDelay reads the parameter `now`. An older cluster version has no delay to skip.
func (a *api) skipsRetentionDelay(r *http.Request) (bool, error) {
	now, err := boolParameter(r, "now")
	return now && a.node.State().Supports(state.DelayedRetention), err
}

// shorterRetention predicts what a command deletes by shortening the retention of a tenant, or
// the default retention if tenant is "". It returns nil if the command does not shorten it.
func (a *api) shorterRetention(ctx context.Context, cmd *clusterpb.Command, tenant string) *ShorterRetention {
	st, now := a.node.State(), a.node.Time().UnixMilli()
	if !st.FreesDisk(cmd) {
		return nil
	}
	next, result := st.Apply(st.Revision()+1, &clusterpb.Command{Change: cmd.GetChange(), TimeMs: now})
	was, is := st.TenantConfig(st.Tenant(tenant)), next.TenantConfig(next.Tenant(tenant))
	if result.Refusal != nil || is.ConfiguredRetention == was.ConfiguredRetention && is.Retention == was.Retention {
		return nil
	}
	before := now - is.ConfiguredRetention
	out := &ShorterRetention{
		From: durationOf(was.Retention), To: durationOf(is.ConfiguredRetention), Before: timeText(max(before, 1)),
		Until: timeText(next.RetentionDelayedUntil(next.Tenant(tenant))),
	}
	if a.cfg.Expiring != nil {
		out.Expiring = a.cfg.Expiring(ctx, tenant, before)
	}
	return out
}

// PutOutcome is the answer to a change of a tenant or of the settings.
type PutOutcome struct {
	Outcome
	// EndedDeletion is until when the deletion of a former tenant with this name could have been
	// undone. It no longer can.
	EndedDeletion    string            `json:"ended_deletion,omitempty"`
	ShorterRetention *ShorterRetention `json:"shorter_retention,omitempty"`
}

// putAnswer makes the answer to a command that changes a tenant, or the settings if tenant is "".
func (a *api) putAnswer(ctx context.Context, cmd *clusterpb.Command, tenant string) func(Outcome) any {
	answer := PutOutcome{ShorterRetention: a.shorterRetention(ctx, cmd, tenant)}
	if ts := a.node.State().Tombstone(tenant); ts.GetKept() != nil {
		answer.EndedDeletion = timeText(ts.GetUntilMs())
	}
	return func(out Outcome) any {
		answer.Outcome = out
		return answer
	}
}
