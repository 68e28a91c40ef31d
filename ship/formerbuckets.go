package ship

import (
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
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
	left := formerBucket{bucketID, layout.SortedIDs(shipped)}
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
