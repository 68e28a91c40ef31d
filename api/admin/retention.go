package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"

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
// instead of after a delay.
func (a *api) skipsRetentionDelay(r *http.Request) (bool, error) {
	return boolParameter(r, "now")
}

// shorterRetention predicts what a command deletes by shortening the retention of a tenant, or
// the default retention if tenant is "". It returns nil if the command does not shorten it.
func (a *api) shorterRetention(ctx context.Context, st *state.State, cmd *clusterpb.Command, tenant string, now int64) *ShorterRetention {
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

// BucketBlocks is the number and size of blocks in the bucket.
type BucketBlocks struct {
	Blocks int64 `json:"blocks"`
	Bytes  int64 `json:"bytes"`
}

// ShorterBucketRetention describes the blocks that a change deletes from the bucket.
type ShorterBucketRetention struct {
	// Field is the shortened setting: bucket_retention, or retention if that alone kept the blocks.
	Field string `json:"field"`
	// From is the previous bucket retention and To is the new one. 0s means unlimited. If several
	// tenants are affected, the durations and times describe the tenant with the shortest new
	// bucket retention.
	From duration `json:"from"`
	To   duration `json:"to"`
	// Before is the time before which a block must end to be deleted.
	Before string `json:"before"`
	// Until is when the deletion starts. It is omitted if the deletion starts immediately.
	Until   string `json:"until,omitempty"`
	Tenants int    `json:"tenants"`
	// AtMost includes blocks that other systems uploaded with the same tenant label. It is omitted if
	// the bucket has not been counted.
	AtMost *BucketBlocks `json:"at_most,omitempty"`
}

// affectedTenants returns the IDs of the tenants that a change of one tenant can affect, or that a
// change of the settings can affect if tenant is "". The ID "" stands for the defaults.
func affectedTenants(st *state.State, tenant string) []string {
	ids := []string{tenant}
	if tenant == "" {
		st.WalkTenants("", func(t *clusterpb.Tenant) bool {
			ids = append(ids, t.GetId())
			return true
		})
	}
	return ids
}

// shorterBucketRetention predicts what the change from st to next at time now deletes from the
// bucket. It returns nil if no bucket retention gets shorter.
func (a *api) shorterBucketRetention(ctx context.Context, st, next *state.State, tenant string, now int64) (out *ShorterBucketRetention) {
	limits, shortest := map[string]int64{}, int64(0)
	for _, id := range affectedTenants(st, tenant) {
		was, is := st.TenantConfig(st.Tenant(id)), next.TenantConfig(next.Tenant(id))
		to := is.EventualBucketRetention()
		unchanged := to == was.EventualBucketRetention() && is.BucketRetention == was.BucketRetention
		if unchanged || !state.ShorterRetention(to, was.BucketRetention) || id != "" && st.Tenant(id) == nil {
			continue
		}
		if id != "" {
			limits[id] = now - to
		}
		if !state.ShorterRetention(to, shortest) {
			continue
		}
		shortest = to
		out = &ShorterBucketRetention{Field: "bucket_retention", From: durationOf(was.BucketRetention), To: durationOf(to), Before: timeText(max(now-to, 1))}
		if is.ConfiguredBucketRetention == was.ConfiguredBucketRetention && was.BucketRetention == was.Retention {
			out.Field = "retention"
		}
		if !state.ShorterRetention(is.BucketRetention, was.BucketRetention) {
			out.Until = timeText(next.BucketRetentionDelayedUntil(next.Tenant(id)))
		}
	}
	if out == nil {
		return nil
	}
	out.Tenants = len(limits)
	if a.cfg.ExpiringInBucket != nil {
		out.AtMost = a.cfg.ExpiringInBucket(ctx, limits)
	}
	return out
}

// bucketRetentionNote returns a warning if the change from st to next leaves a bucket_retention
// shorter than the retention, and "" otherwise.
func bucketRetentionNote(st, next *state.State, tenant string) string {
	var names []string
	for _, id := range affectedTenants(st, tenant) {
		was, is := st.TenantConfig(st.Tenant(id)), next.TenantConfig(next.Tenant(id))
		unchanged := is.ConfiguredRetention == was.ConfiguredRetention && is.ConfiguredBucketRetention == was.ConfiguredBucketRetention
		if !unchanged && state.ShorterRetention(is.ConfiguredBucketRetention, is.ConfiguredRetention) {
			names = append(names, cmp.Or(id, "tenant_defaults"))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "bucket_retention is shorter than retention for " + state.ShortList(names) +
		": blocks stay in the bucket as long as on the nodes; shorten retention too to delete them earlier"
}

// PutOutcome is the response to a change of a tenant or of the settings.
type PutOutcome struct {
	Outcome
	// EndedDeletion is set if creating this tenant means that the deletion of an earlier tenant
	// with the same ID can no longer be undone. It holds the former deadline for undoing it.
	EndedDeletion    string                 `json:"ended_deletion,omitempty"`
	ShorterRetention *ShorterRetention      `json:"shorter_retention,omitempty"`
	SeriesRetention  *SeriesRetentionEffect `json:"series_retention,omitempty"`
	KeptOutcome
	BucketOutcome
	FieldWarnings
}

// BucketOutcome describes how a change affects the blocks in the bucket.
type BucketOutcome struct {
	ShorterBucketRetention *ShorterBucketRetention `json:"shorter_bucket_retention,omitempty"`
	// BucketRetentionNote is set if the retention overrides a shorter bucket_retention.
	BucketRetentionNote string `json:"bucket_retention_note,omitempty"`
}

// putAnswer returns a function that builds the response to a change of a tenant, or of the cluster
// settings if tenant is "". The warn callback receives the states before and after a valid change.
func (a *api) putAnswer(r *http.Request, cmd *clusterpb.Command, tenant string, warn func(st, next *state.State) []string) func(Outcome) any {
	var answer PutOutcome
	ctx := r.Context()
	st, now := a.node.State(), a.node.Time().UnixMilli()
	switch ts := st.Tombstone(tenant); {
	case ts.GetKept() == nil:
	case cmd.GetPutTenant().GetUndelete():
		answer.Undeleted = a.keptData(ctx, st, tenant)
		st, cmd = afterUndelete(st, cmd, now)
	default:
		answer.Destroyed = a.keptData(ctx, st, tenant)
		answer.EndedDeletion = timeText(ts.GetUntilMs())
	}
	answer.ShorterRetention = a.shorterRetention(ctx, st, cmd, tenant, now)
	if next, result := st.Apply(st.Revision()+1, &clusterpb.Command{Change: cmd.GetChange(), TimeMs: now}); result.Refusal == nil {
		var ofList []string
		answer.SeriesRetention, ofList = a.seriesRetentionEffect(r, st, next, tenant, now)
		answer.Warnings = slices.Concat(warn(st, next), a.loweredLimitWarnings(ctx, st, next, tenant),
			a.mergedSeriesWarnings(r, st, next, tenant), a.movedSeriesWarnings(st, next, tenant), ofList)
		answer.BucketOutcome = BucketOutcome{a.shorterBucketRetention(ctx, st, next, tenant, now), bucketRetentionNote(st, next, tenant)}
	}
	return func(out Outcome) any {
		answer.Outcome = out
		answer.Warnings = append(answer.Warnings, deferredShardsWarning(a.node.State(), tenant)...)
		return answer
	}
}
