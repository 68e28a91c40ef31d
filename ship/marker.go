package ship

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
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
	bucket   objstore.Bucket
	cluster  string
	instance int64
	now      func() time.Time
}

// newMarker returns a marker for the cluster of the upload records. A nil clock means time.Now.
func newMarker(b objstore.Bucket, of *Uploads, now func() time.Time) marker {
	if now == nil {
		now = time.Now
	}
	return marker{bucket: b, cluster: of.Cluster(), instance: of.instance(), now: now}
}

// isByCopy reports whether a copy of the cluster wrote a mark.
func (m marker) isByCopy(mark deletion) bool {
	return m.instance != 0 && mark.Cluster == m.cluster && mark.Instance > m.instance
}

// isMarked reports whether a block has a deletion mark that the cluster follows.
func (m marker) isMarked(ctx context.Context, id ulid.ULID) (bool, error) {
	exists, err := m.bucket.Exists(ctx, path.Join(id.String(), deletionMark))
	if err != nil || !exists || m.instance == 0 {
		return exists, err
	}
	mark, err := readMark(ctx, m.bucket, id, deletionMark)
	if err != nil && !bucket.IsUnreadable(err) && !m.bucket.IsObjNotFoundErr(err) {
		return false, err
	}
	return !m.isByCopy(mark), nil
}

// mark marks a block for deletion, unless it is deleted, or has a mark that is not a copy's.
// The fresh result is true
// if this call marked it. If the arriving argument is true, the block's upload may not have started
// yet, so it is marked even if absent. The no-compact mark is written first, because the Compactor
// still compacts deletion-marked blocks for a day and would merge them with the blocks of a newer
// tenant of the same name. After a crash between the two writes, the second is repeated.
func (m marker) mark(ctx context.Context, id ulid.ULID, reason catalogue.Reason, details string, arriving bool) (marked, fresh bool, err error) {
	if marked, err = m.isMarked(ctx, id); err != nil || marked {
		return marked, false, err
	}
	files, err := filesOf(ctx, m.bucket, id)
	gone := !slices.ContainsFunc(files, func(name string) bool { return path.Base(name) != deletionMark && path.Base(name) != noCompactMark })
	if err != nil || (gone && !arriving) {
		return false, false, err
	}
	if !slices.Contains(files, path.Join(id.String(), noCompactMark)) { // an operator's mark must outlast a withdrawal
		if err := m.markNoCompact(ctx, id, details); err != nil {
			return false, false, err
		}
	}
	err = m.markDeletion(ctx, id, reason, details)
	return err == nil, err == nil, err
}

// markDeletion writes or replaces a block's deletion mark.
func (m marker) markDeletion(ctx context.Context, id ulid.ULID, reason catalogue.Reason, details string) error {
	return m.writeMark(ctx, path.Join(id.String(), deletionMark), deletion{
		ID:           id,
		Version:      1,
		Details:      details,
		DeletionTime: m.now().Unix(),
		Cluster:      m.cluster,
		Instance:     m.instance,
		Reason:       reason,
	})
}

// withdraw removes a block's marks, and updates its entry. The deletion mark goes last, so that the next listing
// repeats the call after a crash.
func (m marker) withdraw(ctx context.Context, b *catalogue.Block) error {
	mark, err := readMark(ctx, m.bucket, b.ID, deletionMark)
	if err != nil {
		return err
	}
	if mark.entry(m.cluster, b.Mark.ModifiedMs) != b.Mark {
		return ErrRelist
	}
	other, err := readMark(ctx, m.bucket, b.ID, noCompactMark)
	if err != nil && !m.bucket.IsObjNotFoundErr(err) {
		return err
	}
	if other.Details == mark.Details {
		if err := m.deleteMark(ctx, b.ID, noCompactMark); err != nil {
			return err
		}
		b.NoCompact = false
	}
	if err := m.deleteMark(ctx, b.ID, deletionMark); err != nil {
		return err
	}
	b.Marked = false
	b.Mark = catalogue.Mark{}
	return nil
}

var errMarkDenied = errors.New("no permission to delete the mark")

func (m marker) deleteMark(ctx context.Context, id ulid.ULID, file string) error {
	err := deleteObject(ctx, m.bucket, path.Join(id.String(), file))
	if bucket.IsDenied(err) {
		return fmt.Errorf("%w: %w", errMarkDenied, err)
	}
	return err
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
	// Instance is the instance of that cluster. Releases before 0.7.0 omit it, and Reason.
	Instance int64            `json:"muster_instance,omitempty"`
	Reason   catalogue.Reason `json:"muster_reason,omitempty"`
}

// pastRetention starts the details in the deletion mark of an expired block.
const pastRetention = "past the bucket_retention of tenant "

// entry returns the mark as the catalogue of a cluster has it.
func (d deletion) entry(cluster string, modifiedMs int64) catalogue.Mark {
	out := catalogue.Mark{ModifiedMs: modifiedMs}
	if d.Cluster != cluster {
		out.Unproven = d.isReplaced()
		return out
	}
	out.Author = d.Instance
	out.Reason = d.Reason
	if strings.HasPrefix(d.Details, pastRetention) {
		out.Reason = catalogue.Expired
	}
	if id, isReplaced := strings.CutPrefix(d.Details, replacedBy); isReplaced {
		out.Replacement, _ = ulid.ParseStrict(id)
	}
	return out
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
	_, _, err := m.mark(ctx, b.ID, catalogue.Undone, "an import of tenant "+b.Tenant+" was undone", false)
	if err != nil {
		return fmt.Errorf("mark block %s of an undone import: %w", b.ID, err)
	}
	b.Marked, b.NoCompact = true, true
	return nil
}
