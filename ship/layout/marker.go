package layout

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
	// DeletionMark is the name of the file that marks a block for deletion.
	DeletionMark = "deletion-mark.json"
	// NoCompactMark is the name of the file that excludes a block from compaction.
	NoCompactMark = "no-compact-mark.json"
)

// Marker writes Thanos' deletion and no-compact marks in the name of a cluster.
type Marker struct {
	bucket   objstore.Bucket
	Cluster  string
	instance int64
	Now      func() time.Time
}

// NewMarker returns a marker for the cluster of the upload records. A nil clock means time.Now.
func NewMarker(b objstore.Bucket, of *Uploads, now func() time.Time) Marker {
	if now == nil {
		now = time.Now
	}
	return Marker{bucket: b, Cluster: of.Cluster(), instance: of.InstanceID(), Now: now}
}

// IsByCopy reports whether a copy of the cluster wrote a mark.
func (m Marker) IsByCopy(mark DeletionMarkFile) bool {
	return m.instance != 0 && mark.Cluster == m.Cluster && mark.Instance > m.instance
}

// isMarked reports whether a block has a deletion mark that the cluster follows.
func (m Marker) isMarked(ctx context.Context, id ulid.ULID) (bool, error) {
	exists, err := m.bucket.Exists(ctx, path.Join(id.String(), DeletionMark))
	if err != nil || !exists || m.instance == 0 {
		return exists, err
	}
	mark, err := ReadMark(ctx, m.bucket, id, DeletionMark)
	if err != nil && !bucket.IsUnreadable(err) && !m.bucket.IsObjNotFoundErr(err) {
		return false, err
	}
	return !m.IsByCopy(mark), nil
}

// Mark marks a block for deletion, unless it is deleted, or has a mark that is not a copy's.
// The fresh result is true
// if this call marked it. If the arriving argument is true, the block's upload may not have started
// yet, so it is marked even if absent. The no-compact mark is written first, because the Compactor
// still compacts deletion-marked blocks for a day and would merge them with the blocks of a newer
// tenant of the same name. After a crash between the two writes, the second is repeated.
func (m Marker) Mark(ctx context.Context, id ulid.ULID, reason catalogue.Reason, details string, arriving bool) (marked, fresh bool, err error) {
	if marked, err = m.isMarked(ctx, id); err != nil || marked {
		return marked, false, err
	}
	files, err := FilesOf(ctx, m.bucket, id)
	gone := !slices.ContainsFunc(files, func(name string) bool { return path.Base(name) != DeletionMark && path.Base(name) != NoCompactMark })
	if err != nil || (gone && !arriving) {
		return false, false, err
	}
	if !slices.Contains(files, path.Join(id.String(), NoCompactMark)) { // an operator's mark must outlast a withdrawal
		if err := m.MarkNoCompact(ctx, id, details); err != nil {
			return false, false, err
		}
	}
	err = m.MarkDeletion(ctx, id, reason, details)
	return err == nil, err == nil, err
}

// MarkDeletion writes or replaces a block's deletion mark.
func (m Marker) MarkDeletion(ctx context.Context, id ulid.ULID, reason catalogue.Reason, details string) error {
	return m.writeMark(ctx, path.Join(id.String(), DeletionMark), DeletionMarkFile{
		ID:           id,
		Version:      1,
		Details:      details,
		DeletionTime: m.Now().Unix(),
		Cluster:      m.Cluster,
		Instance:     m.instance,
		Reason:       reason,
	})
}

// Withdraw removes a block's marks, and updates its entry. The deletion mark goes last, so that the next listing
// repeats the call after a crash.
func (m Marker) Withdraw(ctx context.Context, b *catalogue.Block) error {
	mark, err := ReadMark(ctx, m.bucket, b.ID, DeletionMark)
	if err != nil {
		return err
	}
	if mark.Entry(m.Cluster, b.Mark.ModifiedMs) != b.Mark {
		return ErrRelist
	}
	other, err := ReadMark(ctx, m.bucket, b.ID, NoCompactMark)
	if err != nil && !m.bucket.IsObjNotFoundErr(err) {
		return err
	}
	if other.Details == mark.Details {
		if err := m.deleteMark(ctx, b.ID, NoCompactMark); err != nil {
			return err
		}
		b.NoCompact = false
	}
	if err := m.deleteMark(ctx, b.ID, DeletionMark); err != nil {
		return err
	}
	b.Marked = false
	b.Mark = catalogue.Mark{}
	return nil
}

// ErrMarkDenied indicates that the bucket's policy forbids the deletion of a mark.
var ErrMarkDenied = errors.New("no permission to delete the mark")

func (m Marker) deleteMark(ctx context.Context, id ulid.ULID, file string) error {
	err := DeleteObject(ctx, m.bucket, path.Join(id.String(), file))
	if bucket.IsDenied(err) {
		return fmt.Errorf("%w: %w", ErrMarkDenied, err)
	}
	return err
}

// MarkNoCompact excludes a block from compaction.
func (m Marker) MarkNoCompact(ctx context.Context, id ulid.ULID, details string) error {
	return m.writeMark(ctx, path.Join(id.String(), NoCompactMark), NoCompactMarkFile{id, 1, details, m.Now().Unix(), "manual"})
}

func (m Marker) writeMark(ctx context.Context, name string, mark any) error {
	text, err := json.Marshal(mark)
	if err != nil {
		return err
	}
	return m.bucket.Upload(ctx, name, bytes.NewReader(text))
}

// ReadMark reads a deletion mark, or the same fields of a no-compact mark. A corrupt mark has empty fields.
func ReadMark(ctx context.Context, b objstore.Bucket, id ulid.ULID, file string) (mark DeletionMarkFile, _ error) {
	text, err := bucket.Read(ctx, b, path.Join(id.String(), file))
	_ = json.Unmarshal(text, &mark)
	return mark, err
}

// DeletionMarkFile is Thanos' deletion-mark.json; the time is in Unix seconds.
type DeletionMarkFile struct {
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

// PastRetention starts the details in the deletion mark of an expired block.
const PastRetention = "past the bucket_retention of tenant "

// Entry returns the mark as the catalogue of a cluster has it.
func (d DeletionMarkFile) Entry(cluster string, modifiedMs int64) catalogue.Mark {
	out := catalogue.Mark{ModifiedMs: modifiedMs}
	if d.Cluster != cluster {
		out.Unproven = d.IsReplaced()
		return out
	}
	out.Author = d.Instance
	out.Reason = d.Reason
	if strings.HasPrefix(d.Details, PastRetention) {
		out.Reason = catalogue.Expired
	}
	if id, isReplaced := strings.CutPrefix(d.Details, ReplacedBy); isReplaced {
		out.Replacement, _ = ulid.ParseStrict(id)
	}
	return out
}

// NoCompactMarkFile is Thanos' no-compact-mark.json; the time is in Unix seconds.
type NoCompactMarkFile struct {
	ID            ulid.ULID `json:"id"`
	Version       int       `json:"version"`
	Details       string    `json:"details"`
	NoCompactTime int64     `json:"no_compact_time"`
	Reason        string    `json:"reason"`
}

// MarkUndone marks a block of an undone import for deletion, and updates its entry.
func (m Marker) MarkUndone(ctx context.Context, b *catalogue.Block) error {
	_, _, err := m.Mark(ctx, b.ID, catalogue.Undone, "an import of tenant "+b.Tenant+" was undone", false)
	if err != nil {
		return fmt.Errorf("mark block %s of an undone import: %w", b.ID, err)
	}
	b.Marked, b.NoCompact = true, true
	return nil
}

// IsReplaced reports whether muster or a Thanos Compactor wrote the mark because another block has the samples.
func (d DeletionMarkFile) IsReplaced() bool {
	return strings.HasPrefix(d.Details, ReplacedBy) || d.Details == "source of compacted block" || d.Details == "outdated block"
}

// ReplacedBy starts the details in the deletion mark of a block whose samples are still needed.
const ReplacedBy = "replaced by block "
