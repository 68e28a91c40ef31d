package catalogue

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// Block describes a block in the bucket, regardless of who uploaded it. Times are Unix milliseconds.
type Block struct {
	ID ulid.ULID `json:"id"`
	// Tenant and Replica are the values of these external labels, and Stream is a hash of all of them.
	// Replica is the cluster's ID for all forms; see ReplicaFor.
	Tenant  string `json:"tenant,omitzero"`
	Replica string `json:"replica,omitzero"`
	Stream  uint64 `json:"stream,string"`
	MinTime int64  `json:"min_time"`
	MaxTime int64  `json:"max_time"` // exclusive
	// Resolution is 0 unless the block is downsampled.
	Resolution int64 `json:"resolution,omitzero"`
	Bytes      int64 `json:"bytes"`
	UploadedMs int64 `json:"uploaded_ms"`
	// ModifiedMs is the modification time of meta.json, or 0 if listings do not include it.
	ModifiedMs int64 `json:"modified_ms,omitzero"`
	// Sources is the number of blocks from which this block was compacted, or 1, plus its rewrites. FirstMs
	// and LastMs are the creation times of the oldest and the newest of these blocks.
	Sources int   `json:"sources"`
	FirstMs int64 `json:"first_ms"`
	LastMs  int64 `json:"last_ms"`
	// Uploaders is set if the block is compacted, and a source has a tag. AnyUploader also covers the other blocks.
	Uploaders []Uploader `json:"uploaders,omitempty"`
	// Owner is the tenant's incarnation whose upload records list all sources, or 0.
	Owner uint64 `json:"owner,omitzero"`
	// CoveredBy is an unmarked raw block that has all sources of this block, if any. Several raw blocks
	// can cover a downsampled block together; it is then the XOR of their IDs.
	CoveredBy ulid.ULID `json:"covered_by,omitzero"`
	// Imported is true if the owner has imported a source, so that its nodes never had all samples.
	Imported bool `json:"imported,omitzero"`
	// Compacted is false if the block is its own only source.
	Compacted bool `json:"compacted,omitzero"`
	// Marked is true if the block has a deletion mark.
	Marked bool `json:"marked,omitzero"`
	// Mark describes the deletion mark. The mark of a copy of the cluster does not set Marked.
	Mark Mark `json:"mark,omitzero"`
	// Orphaned is true if the block is marked, although no other block has its samples and they have not expired.
	Orphaned bool `json:"orphaned,omitzero"`
	// MarkDenied is true if the bucket has refused the withdrawal of the block's marks.
	MarkDenied bool `json:"mark_denied,omitzero"`
	// UnwantedMs is the time at which a full bucket first kept the block from being marked, or 0.
	UnwantedMs int64 `json:"unwanted_ms,omitzero"`
	// Author is the instance of the cluster that last removed deleted samples from the block or its inputs, or 0.
	// Release 0.7.0 sets it in every rewrite.
	Author int64 `json:"author,omitzero"`
	// Samples and Files are the numbers in meta.json, which does not count as a file. Digest is the result of DigestOf.
	Samples uint64 `json:"samples,omitzero"`
	Files   int    `json:"files,omitzero"`
	Digest  uint64 `json:"digest,string,omitzero"`
	// CheckedMs is the newest modification time of the files when their sizes were last checked.
	CheckedMs int64 `json:"checked_ms,omitzero"`
	// NoCompact is true if the block has a no-compact mark.
	NoCompact bool `json:"no_compact,omitzero"`
	// External is true if neither a receiver nor the Compactor uploaded the block.
	External bool `json:"external,omitzero"`
	// Form is the result of FormOf.
	Form exported.Form `json:"form,omitzero"`
	// ExactNames is true if Form is exported.Marked. Release 0.5.0 has only this field.
	ExactNames bool `json:"exact_names,omitzero"`
	Content
}

// Mark describes a deletion mark.
type Mark struct {
	// ModifiedMs is the mark's modification time, or 1 if listings do not include it.
	ModifiedMs  int64     `json:"modified_ms"`
	Author      int64     `json:"author,omitzero"`
	Reason      Reason    `json:"reason,omitzero"`
	Replacement ulid.ULID `json:"replacement,omitzero"`
	// Unproven is true if Thanos has marked the block in favor of another, which no listing has found yet.
	Unproven bool `json:"unproven,omitzero"`
}

// Reason is the reason for a deletion mark.
type Reason string

// The reasons. Only marks for the first two are ever withdrawn.
const (
	Expired Reason = "retention"
	Merged  Reason = "compaction"
	Erased  Reason = "erasure"
	Purged  Reason = "tenant"
	Undone  Reason = "import"
	// Restored is the reason for a damaged or orphaned block whose samples are in other blocks again.
	Restored Reason = "damage"
)

// DigestOf returns a hash of distinct sources that does not depend on their order.
func DigestOf(sources []ulid.ULID) (sum uint64) {
	for _, id := range sources {
		sum += xxhash.Sum64(id[:])
	}
	return sum
}

// IsOfOtherCluster reports whether a muster cluster with another ID has uploaded the block.
func (b *Block) IsOfOtherCluster(own string) bool {
	return b.Owner == 0 && b.Replica != own && len(b.Replica) == len(own) && strings.Trim(b.Replica, "0123456789abcdef") == ""
}

// Period returns the block's inclusive time range.
func (b *Block) Period() ring.Period { return ring.Period{Begin: b.MinTime, End: b.MaxTime - 1} }

// IsWithin reports whether the block has not expired under a retention in milliseconds, where 0 is unlimited.
func (b *Block) IsWithin(retention, now int64) bool {
	return retention == 0 || b.MaxTime > now-retention
}

// IsLive reports whether the block is neither marked nor superseded by a compaction.
func (b *Block) IsLive() bool { return !b.Marked && (b.CoveredBy.IsZero() || b.Resolution > 0) }

// Precedes reports whether b comes before another block in Thanos' order: more sources, then the lower ID. Thanos
// and muster mark a superseded block only in favor of a block that precedes it, so their marks form no cycle.
func (b *Block) Precedes(other *Block) bool {
	return cmp.Or(cmp.Compare(other.Sources, b.Sources), b.ID.Compare(other.ID)) < 0
}

// rewriteTag follows the time in the ID of a block that muster has written from other blocks in the bucket.
const rewriteTag = "\xe7\xa5\xed\x01"

// NewRewriteID returns the ID for the output of an erasure or compaction. The ID also becomes a source, so that the
// output precedes its inputs, and a Thanos Compactor's output from them. It stands for no samples, and ReadMeta
// omits it: the output has the inputs' owner, and a gateway may serve either. Only 16 bits are random.
func NewRewriteID(now time.Time, f exported.Form) ulid.ULID {
	id := ulid.MustNew(ulid.Timestamp(now), rand.Reader)
	copy(id[6:], rewriteTag)
	return WithForm(id, f)
}

// IsRewriteID reports whether an ID comes from NewRewriteID.
func IsRewriteID(id ulid.ULID) bool { return string(id[6:10]) == rewriteTag }

// Labels holds the names of the external labels that uploads add.
type Labels struct {
	Tenant  string `json:"tenant"`
	Replica string `json:"replica"`
}

// Meta is a block with its sorted sources, which are too many to keep in the catalogue.
type Meta struct {
	Block
	SourceIDs []ulid.ULID
	// Ancestors holds the compacted blocks that meta.json names as direct or indirect inputs.
	Ancestors []ulid.ULID
	// otherLabels is the result of Cache.OtherLabels.
	otherLabels []string
}

// Has reports whether the block was compacted from the given source.
func (m Meta) Has(source ulid.ULID) bool {
	_, found := slices.BinarySearchFunc(m.SourceIDs, source, ulid.ULID.Compare)
	return found
}

// Contains reports whether m has all sources of another block.
func (m Meta) Contains(other Meta) bool {
	return other.Sources > 0 && !slices.ContainsFunc(other.SourceIDs, func(s ulid.ULID) bool { return !m.Has(s) })
}

// Errors of ReadMeta. A block has no meta.json while it is uploaded or deleted.
var (
	ErrNoMeta  = errors.New("meta.json does not exist")
	ErrBadMeta = errors.New("meta.json is corrupt")
)

// ReadMeta reads a block's meta.json.
func ReadMeta(ctx context.Context, from objstore.Bucket, id ulid.ULID, names Labels) (Meta, error) {
	text, err := bucket.Read(ctx, from, id.String()+"/meta.json")
	if err != nil && from.IsObjNotFoundErr(err) {
		err = ErrNoMeta
	}
	if err != nil {
		return Meta{}, fmt.Errorf("read block %s: %w", id, err)
	}
	return ParseMeta(text, id, names)
}

// ParseMeta parses the content of a block's meta.json.
func ParseMeta(text []byte, id ulid.ULID, names Labels) (Meta, error) {
	var m struct {
		ULID             ulid.ULID
		MinTime, MaxTime int64
		Stats            struct{ NumSamples uint64 }
		Author           int64   `json:"muster_instance"`
		Content          Content `json:"muster_content"`
		Checksum         string  `json:"muster_checksum"`
		Compaction       struct {
			Sources []ulid.ULID
			Parents []struct{ ULID ulid.ULID }
		}
		Thanos struct {
			Labels     map[string]string
			Downsample struct{ Resolution int64 }
			Source     string
			UploadTime time.Time `json:"upload_time"`
			Files      []struct {
				Size int64 `json:"size_bytes"`
			}
		}
	}
	if json.Unmarshal(text, &m) != nil || m.ULID != id {
		return Meta{}, fmt.Errorf("read block %s: %w", id, ErrBadMeta)
	}
	if m.Checksum != "" && m.Checksum != Checksum(id, m.MinTime, m.MaxTime, m.Thanos.Downsample.Resolution, m.Thanos.Labels) {
		return Meta{}, fmt.Errorf("read block %s: %w: its labels or times do not match muster_checksum", id, ErrBadMeta)
	}
	var ancestors []ulid.ULID
	for _, source := range m.Compaction.Sources {
		if IsRewriteID(source) {
			ancestors = append(ancestors, source)
		}
	}
	for _, parent := range m.Compaction.Parents {
		ancestors = append(ancestors, parent.ULID)
	}
	sources, t := slices.DeleteFunc(m.Compaction.Sources, IsRewriteID), m.Thanos
	slices.SortFunc(sources, ulid.ULID.Compare)
	if len(sources) == 0 {
		sources = []ulid.ULID{id}
	}
	form := FormOf(sources...)
	b := Block{
		ID: id, Tenant: t.Labels[names.Tenant], Replica: ReplicaFor(t.Labels[names.Replica], form), Stream: model.LabelsToSignature(t.Labels),
		MinTime: m.MinTime, MaxTime: m.MaxTime, Resolution: t.Downsample.Resolution, Bytes: int64(len(text)),
		UploadedMs: cmp.Or(max(t.UploadTime.UnixMilli(), 0), int64(id.Time())),
		Sources:    max(len(m.Compaction.Sources), 1), FirstMs: int64(sources[0].Time()), LastMs: int64(sources[len(sources)-1].Time()),
		Compacted: len(sources) > 1 || sources[0] != id, External: t.Source != "receive" && t.Source != "compactor",
		Form: form, ExactNames: form == exported.Marked, Content: m.Content,
		Author: m.Author, Samples: m.Stats.NumSamples, Digest: DigestOf(sources),
	}
	if b.Compacted {
		b.Uploaders = uploadersOf(sources)
	}
	for _, f := range t.Files {
		b.Bytes += f.Size
		if f.Size > 0 {
			b.Files++
		}
	}
	return Meta{b, sources, ancestors, names.others(t.Labels)}, nil
}
