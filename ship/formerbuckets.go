package ship

import (
	"cmp"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// A node that is given another bucket uploads all its blocks again, and each upload records which buckets already had
// its samples. If the change was a mistake and is reverted, the audit expects the original blocks instead.

const (
	formerBucketsFile = "former-buckets.json"
	// maxFormerBuckets is the number of changes of the bucket that a node remembers.
	maxFormerBuckets = 8
)

// formerBucket holds the sorted local blocks that were shipped when the node left a bucket.
type formerBucket struct {
	ID     string      `json:"id"`
	Blocks []ulid.ULID `json:"blocks"`
}

func (l *Ledger) formerPath() string { return filepath.Join(filepath.Dir(l.path), formerBucketsFile) }

// leave records the shipped blocks of a bucket, and clears the ledger. After a crash in between, both steps are repeated.
func (l *Ledger) leave(bucketID string) error {
	var shipped []ulid.ULID
	l.mu.Lock()
	for _, e := range l.entries {
		if e.Upload == nil && !e.Lost {
			shipped = append(shipped, e.Block)
		}
	}
	left := formerBucket{bucketID, sortedIDs(shipped)}
	isRecorded := slices.ContainsFunc(l.former, func(f formerBucket) bool { return f.ID == left.ID && slices.Equal(f.Blocks, left.Blocks) })
	if len(shipped) > 0 && !isRecorded {
		l.former = append(l.former, left)
		l.former = l.former[max(0, len(l.former)-maxFormerBuckets):]
	}
	former := l.former
	l.mu.Unlock()
	if err := durable.WriteJSON(l.formerPath(), former); err != nil {
		return err
	}
	return l.clear()
}

// alsoIn returns the buckets to which a local block was shipped, except for the current bucket.
func (l *Ledger) alsoIn(block ulid.ULID, current string) (in catalogue.Buckets) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range l.former {
		if _, found := slices.BinarySearchFunc(f.Blocks, block, ulid.ULID.Compare); found && f.ID != current {
			in = in.Union(catalogue.Buckets(f.ID))
		}
	}
	return in
}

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
