package listing

import (
	"cmp"

	"github.com/muster-metrics/muster/ship/catalogue"
)

// expectCopiedUploads removes the listed bucket from the AlsoIn of its own blocks, which an operator has copied there.
// The audit then misses such a block like any other, and does not leave behind the blocks that it replaces.
func (a *tenantAudit) expectCopiedUploads() {
	for i := range a.blocks {
		b := &a.blocks[i]
		b.AlsoIn = b.AlsoIn.Without(a.BucketID)
	}
}

// resumeLeftBehind returns the blocks that were left behind in the listed bucket, and keeps those of other buckets.
func (a *tenantAudit) resumeLeftBehind() (expected []catalogue.Block) {
	for _, b := range cmp.Or(a.Former, &catalogue.Catalogue{}).LeftBehind[a.tenant.GetId()] {
		if b.In.Has(a.BucketID) {
			expected = append(expected, b.Block)
		} else if a.listed.ListedMs-b.SinceMs <= catalogue.ReturnMs {
			a.leftBehind = append(a.leftBehind, b)
		}
	}
	return expected
}

// leaveBehind remembers a replaced block if its replacements would not be expected in a former bucket.
func (a *tenantAudit) leaveBehind(replaced *catalogue.Block) {
	var in catalogue.Buckets
	for i := range a.blocks {
		if b := &a.blocks[i]; b.Period().Touches(replaced.Period()) {
			in = in.Union(b.FormerBuckets(a.listed.ListedMs))
		}
	}
	if in != "" {
		a.leftBehind = append(a.leftBehind, catalogue.LeftBehind{Block: *replaced, In: in, SinceMs: a.listed.ListedMs})
	}
}
