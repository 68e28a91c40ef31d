package admin

import (
	"context"
	"net/http"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Expiring counts the blocks that a shorter retention would delete from all nodes. Each replica
// counts separately.
type Expiring struct {
	Blocks int64 `json:"blocks"`
	Bytes  int64 `json:"bytes"`
	// NotInBucket is the number of blocks to be deleted that have not been uploaded to the bucket.
	NotInBucket int64 `json:"not_in_bucket"`
	// Unmeasured lists the nodes that did not respond.
	Unmeasured []string `json:"unmeasured,omitempty"`
}

// ShorterRetention describes the data that a retention change deletes.
type ShorterRetention struct {
	// From is the previous retention and To is the new retention. 0s means unlimited.
	From duration `json:"from"`
	To   duration `json:"to"`
	// Before is the time before which samples are deleted.
	Before string `json:"before"`
	Expiring
	// Until is when the deletion starts. It is omitted if the deletion starts immediately.
	Until string `json:"until,omitempty"`
}

// skipsRetentionDelay parses the `now` parameter, which applies a shorter retention immediately
// instead of after a delay. It returns false in older cluster versions, which have no such delay.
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

// PutOutcome is the response to a change of a tenant or of the settings.
type PutOutcome struct {
	Outcome
	// EndedDeletion is set if creating this tenant means that the deletion of an earlier tenant
	// with the same ID can no longer be undone. It holds the former deadline for undoing it.
	EndedDeletion    string            `json:"ended_deletion,omitempty"`
	ShorterRetention *ShorterRetention `json:"shorter_retention,omitempty"`
}

// putAnswer returns a function that builds the response to a change of a tenant, or of the cluster
// settings if tenant is "".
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
