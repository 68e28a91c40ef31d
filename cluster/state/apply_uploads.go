package state

import (
	"cmp"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// The epochs and gaps that show a loss expire with the local retention, but the bucket lacks the samples for
// good. The leader therefore copies each loss into its tenant, in the command that advances the cluster's
// upload progress. Queries check the later times themselves, so a crash before that command hides no loss.

// maxBucketLosses is the maximum length of a tenant's BucketLosses.
const maxBucketLosses = 32

// UnshippedFrom returns the earliest timestamp at which a tenant's sample may be neither in the bucket nor in
// its BucketLosses.
func UnshippedFrom(st *State, t *clusterpb.Tenant, now int64) int64 {
	if p := st.Cluster().GetUploads(); p != nil {
		return min(p.GetBeforeMs(), st.Reach()(ring.Period{Begin: min(p.GetWrittenMs(), now), End: now}).Begin)
	}
	return now - cmp.Or(st.TenantConfig(t).Retention, now) - Day // older epochs may have expired
}

// MergeBucketLosses returns a sorted list that covers all given losses. If there are too many, it joins the
// nearest. It does not modify its arguments.
func MergeBucketLosses(old []*clusterpb.BucketLoss, more ...*clusterpb.BucketLoss) (out []*clusterpb.BucketLoss) {
	all := slices.Concat(old, more)
	slices.SortFunc(all, func(a, b *clusterpb.BucketLoss) int { return cmp.Compare(a.GetBeginMs(), b.GetBeginMs()) })
	for _, l := range all {
		if last := len(out) - 1; last >= 0 && l.GetBeginMs()-1 <= out[last].GetEndMs() {
			out[last].EndMs = max(out[last].GetEndMs(), l.GetEndMs())
		} else {
			out = append(out, &clusterpb.BucketLoss{BeginMs: l.GetBeginMs(), EndMs: l.GetEndMs()})
		}
	}
	distance := func(i int) int64 { return out[i].GetBeginMs() - out[i-1].GetEndMs() }
	for len(out) > maxBucketLosses {
		nearest := 1
		for i := 2; i < len(out); i++ {
			if distance(i) < distance(nearest) {
				nearest = i
			}
		}
		out[nearest-1].EndMs = out[nearest].GetEndMs()
		out = slices.Delete(out, nearest, nearest+1)
	}
	return out
}

// recordUploads ignores tenants that no longer exist, and keeps the tenants' versions, because their
// settings do not change.
func recordUploads(e *edit, c *clusterpb.RecordUploads) (uint64, *clusterpb.Refusal) {
	var changed []string
	for _, one := range c.GetTenants() {
		if slices.ContainsFunc(one.GetLosses(), func(l *clusterpb.BucketLoss) bool {
			return l.GetBeginMs() < -maxTime || l.GetBeginMs() > l.GetEndMs() || l.GetEndMs() > maxTime
		}) {
			return 0, Invalid("losses", "invalid times for a loss of tenant %s", Quote(one.GetTenant()))
		}
		if old := e.next.TenantWithData(one.GetTenant()); old != nil && old.GetIncarnation() == one.GetIncarnation() {
			next := copyOf(old)
			next.BucketLosses = MergeBucketLosses(old.GetBucketLosses(), one.GetLosses()...)
			e.updateTenantWithData(next)
			changed = append(changed, old.GetId())
		}
	}
	if p := c.GetProgress(); p != nil {
		e.setCluster(func(cl *clusterpb.Cluster) { cl.Uploads = copyOf(p) })
	}
	if len(changed) > 0 {
		e.setEvent("samples may be missing from the bucket", "", ShortList(changed))
	}
	return 0, nil
}
