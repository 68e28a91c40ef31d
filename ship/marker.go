package ship

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"path"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
)

const (
	deletionMark  = "deletion-mark.json"
	noCompactMark = "no-compact-mark.json"
)

// marker writes Thanos' deletion and no-compact marks in the name of a cluster.
type marker struct {
	bucket  objstore.Bucket
	cluster string
	now     func() time.Time
}

// newMarker returns a marker. A nil clock means time.Now.
func newMarker(b objstore.Bucket, cluster string, now func() time.Time) marker {
	if now == nil {
		now = time.Now
	}
	return marker{bucket: b, cluster: cluster, now: now}
}

// isGone reports whether a block has been deleted from the bucket since the listing, leaving at
// most its deletion and no-compact marks.
func (m marker) isGone(ctx context.Context, id ulid.ULID) (bool, error) {
	gone := true
	err := eachFile(ctx, m.bucket, id.String()+objstore.DirDelim, func(name string) {
		base := path.Base(name)
		gone = gone && (base == deletionMark || base == noCompactMark)
	})
	return gone, err
}

// mark marks a block for deletion, unless it is already marked or deleted. The fresh result is true
// if this call marked it. If the arriving argument is true, the block's upload may not have started
// yet, so it is marked even if absent. The no-compact mark is written first, because the Compactor
// still compacts deletion-marked blocks for a day and would merge them with the blocks of a newer
// tenant of the same name. After a crash between the two writes, both are repeated.
func (m marker) mark(ctx context.Context, id ulid.ULID, details string, arriving bool) (marked, fresh bool, err error) {
	name := path.Join(id.String(), deletionMark)
	if marked, err = m.bucket.Exists(ctx, name); err != nil || marked {
		return marked, false, err
	}
	if !arriving {
		if gone, err := m.isGone(ctx, id); err != nil || gone {
			return false, false, err
		}
	}
	err = m.markNoCompact(ctx, id, details)
	if err == nil {
		err = m.writeMark(ctx, name, deletion{id, 1, details, m.now().Unix(), m.cluster})
	}
	return err == nil, err == nil, err
}

func (m marker) markNoCompact(ctx context.Context, id ulid.ULID, details string) error {
	return m.writeMark(ctx, path.Join(id.String(), noCompactMark), noCompaction{id, 1, details, m.now().Unix(), "manual"})
}

func (m marker) writeMark(ctx context.Context, name string, mark any) error {
	text, err := json.Marshal(mark)
	if err != nil {
		return err
	}
	return m.bucket.Upload(ctx, name, bytes.NewReader(text))
}

// readMark reads a deletion mark, or the same fields of a no-compact mark. A corrupt mark has empty fields.
func readMark(ctx context.Context, b objstore.Bucket, id ulid.ULID, file string) (mark deletion, _ error) {
	text, err := bucket.Read(ctx, b, path.Join(id.String(), file))
	_ = json.Unmarshal(text, &mark)
	return mark, err
}

// deletion is Thanos' deletion-mark.json; the time is in Unix seconds.
type deletion struct {
	ID           ulid.ULID `json:"id"`
	Version      int       `json:"version"`
	Details      string    `json:"details"`
	DeletionTime int64     `json:"deletion_time"`
	// Cluster is the ID of the cluster that wrote the mark. Thanos ignores it, and releases before 0.6.0 omit it.
	Cluster string `json:"muster_cluster,omitempty"`
}

// noCompaction is Thanos' no-compact-mark.json; the time is in Unix seconds.
type noCompaction struct {
	ID            ulid.ULID `json:"id"`
	Version       int       `json:"version"`
	Details       string    `json:"details"`
	NoCompactTime int64     `json:"no_compact_time"`
	Reason        string    `json:"reason"`
}

func (m marker) markUndone(ctx context.Context, b *catalogue.Block) error {
	_, _, err := m.mark(ctx, b.ID, "an import of tenant "+b.Tenant+" was undone", false)
	if err != nil {
		return fmt.Errorf("mark block %s of an undone import: %w", b.ID, err)
	}
	b.Marked, b.NoCompact = true, true
	return nil
}
