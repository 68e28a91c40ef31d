package rewrite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// Eraser removes the samples and label strings of final deletions from the bucket. It replaces each affected block
// with a filtered copy (rewrite.go). It runs on a node, or in a client for blocks that do not fit on a node.
//
// A concurrent compaction of the original loses nothing, but brings the deleted samples back in a new block
// for the next pass. A deletion therefore counts as erased only once no block has its data, not even a marked
// one. Like Thanos, this assumes that a compaction takes less time than a marked block stays.
//
// An expiry only has to free space, because its record keeps filtering reads. It is erased once the live blocks of this
// cluster lack its samples, and the marks of their originals can be withdrawn (expiry.go).
type Eraser struct {
	Rewriter
	DryRun bool
	// Turn is the time after which an erasure of only expiries starts on no further block. 0 is unlimited.
	Turn time.Duration

	inventory listing.Inventory // shared by all tenants, so that each meta.json is read once
	searches  map[string]search // by tenant
}

// search holds the remains of some deletions in a tenant's blocks, so that each index is downloaded once.
type search struct {
	deletions layout.Deletions
	found     map[ulid.ULID]layout.Remains
}

// Resume lets the first listing reuse the entries of a catalogue.
func (e *Eraser) Resume(from *catalogue.Catalogue) { e.inventory.Resume(from) }

// Retain forgets the searches of the tenants that do not match keep.
func (e *Eraser) Retain(keep func(tenant string) bool) {
	maps.DeleteFunc(e.searches, func(tenant string, _ search) bool { return !keep(tenant) })
	if len(e.searches) == 0 {
		e.inventory.Clear()
	}
}

// searchedFor returns the results of earlier searches that are still valid.
func (e *Eraser) searchedFor(of Erasure) map[ulid.ULID]layout.Remains {
	last, exists := e.searches[of.Target.Tenant]
	if !exists || !last.deletions.HasSameFinal(of.Deletions) {
		last = search{of.Deletions, map[ulid.ULID]layout.Remains{}}
	}
	maps.DeleteFunc(last.found, func(id ulid.ULID, _ layout.Remains) bool { return !e.inventory.HasMeta(id) })
	if e.searches == nil {
		e.searches = map[string]search{}
	}
	e.searches[of.Target.Tenant] = last
	return last.found
}

// Erasure describes a tenant with deletions. It must be read before the bucket is listed.
type Erasure struct {
	Target layout.ImportTarget `json:"target"`
	// Bucket is the ID of the nodes' bucket.
	Bucket string `json:"bucket"`
	// Instance is the author of the marks and rewrites, or 0 before the first claim on the bucket.
	Instance int64 `json:"instance,omitempty"`
	// Copies is catalogue.Header.Copies.
	Copies []int64 `json:"copies,omitempty"`
	// NotBeforeMs is the tenant's creation time if a deleted tenant had the same name, and otherwise 0.
	NotBeforeMs int64            `json:"not_before_ms"`
	Deletions   layout.Deletions `json:"deletions"`
}

// ErasureOf returns a tenant's Erasure. The last arguments are the ID of the nodes' bucket, and its catalogue or nil.
func ErasureOf(st *state.State, t *clusterpb.Tenant, bucketID string, listed *catalogue.Catalogue) Erasure {
	out := Erasure{Target: layout.ImportTargetOf(st, t), Bucket: bucketID, Deletions: layout.DeletionsOf(t)}
	out.Instance = st.Cluster().GetBucketClaim().GetInstance()
	if listed != nil {
		out.Copies = listed.Copies
	}
	if st.IsNameReused(t) {
		out.NotBeforeMs = t.GetCreatedMs()
	}
	return out
}

// Obstacle is the reason why a block may still have deleted data.
type Obstacle string

// NeedsOperator reports whether the obstacle passes neither with time nor with another run.
func (o Obstacle) NeedsOperator() bool {
	return o != BlockMarked && o != BlockIncomplete && o != BlockAffected
}

// The obstacles.
const (
	BlockMarked      Obstacle = "marked"     // the block is not deleted yet
	BlockIncomplete  Obstacle = "incomplete" // the block has no meta.json
	BlockAffected    Obstacle = "affected"   // the block is not rewritten yet, or has changed during the pass
	BlockDownsampled Obstacle = "downsampled"
	BlockForeign     Obstacle = "foreign" // the block may have samples of another cluster or system
	BlockDamaged     Obstacle = "damaged"
	BlockAmbiguous   Obstacle = "ambiguous" // a series matches only in some of the forms that it may have had
	BlockOversized   Obstacle = "oversized" // the block exceeds Rewriter.Limits
)

// LeftBlock is a block that may still have data of some deletions.
type LeftBlock struct {
	ID        ulid.ULID `json:"id"`
	Reason    Obstacle  `json:"reason"`
	Bytes     int64     `json:"bytes"`
	Deletions []uint64  `json:"deletions"`
	// Overdue is true for a marked or incomplete block that is long past its deletion. Nodes delete only their
	// cluster's blocks.
	Overdue bool `json:"overdue,omitempty"`
}

// NeedsOperator reports whether the nodes will not erase the block by themselves.
func (b LeftBlock) NeedsOperator() bool { return b.Overdue || b.Reason.NeedsOperator() }

// Erased is the result of erasing one tenant's deletions.
type Erased struct {
	// Marked counts the blocks that got a deletion mark, and Rewritten the copies that were uploaded.
	Marked    int         `json:"marked_blocks"`
	Rewritten int         `json:"rewritten_blocks"`
	Left      []LeftBlock `json:"left_blocks"`
	// LeftAlone counts the foreign and downsampled blocks of expired times.
	LeftAlone int `json:"left_alone_blocks,omitzero"`
	// Unfinished is true if Eraser.Turn has ended the erasure.
	Unfinished bool `json:"-"`
}

// Proves reports whether a deletion of the Erasure is gone from the bucket, and cannot return.
func (r Erased) Proves(d layout.Deletion) bool {
	return d.Final != 0 && d.NodesErasedMs != 0 && !r.Unfinished &&
		!slices.ContainsFunc(r.Left, func(b LeftBlock) bool { return slices.Contains(b.Deletions, d.ID) })
}

const (
	// maxErasePasses limits the listings of one tenant while the Compactor keeps changing its blocks.
	maxErasePasses = 5
	// symbolReachMs is how far from a series' samples a head usually still has its label strings. It limits
	// only the reports of blocks that cannot be rewritten.
	symbolReachMs = int64(24 * time.Hour / time.Millisecond)
)

// tenantEraser is the state of one call of Erase.
type tenantEraser struct {
	*tenantRewriter
	dryRun    bool
	inventory *listing.Inventory
	searched  map[ulid.ULID]layout.Remains
	out       Erased
	changed   bool      // whether the listing of the current pass is out of date
	until     time.Time // end of the turn, or zero
}

// Erase makes passes over a tenant's blocks until one changes nothing. It is not safe for concurrent use.
func (e *Eraser) Erase(ctx context.Context, of Erasure) (Erased, error) {
	r, err := e.forTenant(of)
	t := tenantEraser{tenantRewriter: r, dryRun: e.DryRun, inventory: &e.inventory, searched: e.searchedFor(of), out: Erased{Left: []LeftBlock{}}}
	if err != nil || len(r.records) == 0 {
		return t.out, err
	}
	e.inventory.Bucket = e.Bucket
	e.inventory.Header = catalogue.Header{Cluster: of.Target.Cluster, Instance: of.Instance, Copies: of.Copies, Labels: of.Target.Labels}
	e.inventory.Uploads = r.uploads
	if e.Turn > 0 && of.Deletions.AwaitOnlyExpiries() {
		t.until = time.Now().Add(e.Turn)
	}
	if err := t.loadExpired(ctx); err != nil {
		return t.out, err
	}
	for range maxErasePasses {
		if err = t.pass(ctx); !errors.Is(err, layout.ErrRelist) && (err != nil || !t.changed || t.out.Unfinished) {
			break
		}
	}
	return t.out, err
}

func (t *tenantEraser) pass(ctx context.Context) error {
	t.changed, t.out.Left = false, t.out.Left[:0]
	for _, step := range []func(context.Context) error{t.checkBucket, t.inventory.List, t.inventory.Count} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if !t.dryRun {
		t.forgetDeletedBlocks()
		defer t.saveExpired(ctx)
	}
	blocks := t.candidates()
	t.out.LeftAlone = t.countLeftAlone(blocks)
	if t.of.Deletions.AwaitOnlyExpiries() {
		blocks = slices.DeleteFunc(blocks, func(b catalogue.Block) bool { return len(t.openExpiries(&b)) == 0 })
	}
	for i, b := range blocks {
		if t.changed && !t.until.IsZero() && time.Now().After(t.until) {
			t.out.Unfinished = true
			return nil
		}
		if _, done := t.searched[b.ID]; !done {
			t.Notef("searching %d/%d %s\n", i+1, len(blocks), b.ID)
		}
		reason, ids, err := t.visit(ctx, b)
		if err != nil {
			return fmt.Errorf("block %s: %w", b.ID, err)
		}
		ids = t.withoutSettledExpiries(&b, reason, ids)
		slices.Sort(ids)
		if len(ids) > 0 {
			t.out.Left = append(t.out.Left, LeftBlock{b.ID, reason, b.Bytes, slices.Compact(ids), t.isOverdue(ctx, b.ID, reason)})
		}
	}
	return t.checkBucket(ctx)
}

// isOverdue implements LeftBlock.Overdue.
func (t *tenantEraser) isOverdue(ctx context.Context, id ulid.ULID, reason Obstacle) bool {
	const limit = 72 * time.Hour
	if reason != BlockMarked {
		return reason == BlockIncomplete && t.marker.Now().Sub(id.Timestamp()) > limit
	}
	mark, err := layout.ReadMark(ctx, t.Bucket, id, layout.DeletionMark)
	return err == nil && t.marker.Now().Sub(time.Unix(mark.DeletionTime, 0)).Abs() > limit
}

// candidates returns the blocks that may belong to the tenant, with covered blocks after their covers. Their
// times do not matter, because a block of any time can have the label strings of an out-of-order sample.
func (t *tenantEraser) candidates() []catalogue.Block {
	blocks := slices.DeleteFunc(slices.Clone(t.inventory.Catalogue().Of(t.of.Target.Tenant)), func(b catalogue.Block) bool {
		// After a restore, queries also read the blocks of an incarnation that the backup lacks.
		return b.Owner != 0 && b.Owner < t.of.Target.Incarnation && t.of.NotBeforeMs != 0
	})
	slices.SortStableFunc(blocks, func(a, b catalogue.Block) int { return a.CoveredBy.Compare(b.CoveredBy) })
	for _, id := range t.inventory.IDs() {
		if !t.inventory.HasEntry(id) {
			blocks = append(blocks, catalogue.Block{ID: id, Marked: t.inventory.IsMarked(id), MinTime: math.MinInt64 / 2, MaxTime: math.MaxInt64 / 2})
		}
	}
	return blocks
}

// obstacle returns the reason why a block must not be rewritten, or "".
func (t *tenantEraser) obstacle(b catalogue.Block) Obstacle {
	switch {
	case b.Marked:
		return BlockMarked
	case t.inventory.IsDamaged(b.ID):
		return BlockDamaged
	case b.Sources == 0:
		return BlockIncomplete
	case b.Resolution > 0:
		return BlockDownsampled
	case !listing.MayRewrite(&b, t.of.Target.Cluster, t.of.NotBeforeMs):
		return BlockForeign
	}
	return ""
}

// visit erases a block if necessary, and returns the deletions whose data it may still have.
func (t *tenantEraser) visit(ctx context.Context, b catalogue.Block) (_ Obstacle, ids []uint64, err error) {
	local := t.newDownload(b)
	defer local.Remove()
	found, done := t.searched[b.ID]
	if !done {
		if found, err = local.Search(ctx); err == nil && b.Sources > 0 {
			t.searched[b.ID] = found
			t.noteExpired(&b, found.Samples)
		}
	}
	reason, near := t.obstacle(b), deletionIDs(t.records.Overlapping(b.MinTime-symbolReachMs, b.MaxTime+symbolReachMs))
	ids = slices.Concat(found.Samples, found.Symbols)
	switch {
	case errors.Is(err, layout.ErrTooLarge):
		ids = deletionIDs(t.records)
	case err != nil:
		ids = append(ids, near...)
	case found.IsEmpty():
	case reason == BlockForeign || reason == BlockDownsampled:
		ids = slices.DeleteFunc(ids, func(id uint64) bool { return !slices.Contains(near, id) })
	case reason != "":
	case !found.Erasable:
		reason = BlockAmbiguous
	case t.dryRun:
		reason = BlockAffected
	default:
		reason, err = t.replace(ctx, local, ids)
	}
	if errors.Is(err, listing.ErrBadReplacement) {
		t.Notef("block %s is %v\n", b.ID, err)
		if !slices.ContainsFunc(t.out.Left, func(left LeftBlock) bool { return left.ID == b.CoveredBy }) {
			t.out.Left = append(t.out.Left, LeftBlock{ID: b.CoveredBy, Reason: BlockDamaged, Deletions: slices.Clone(ids)})
		}
		return BlockAffected, ids, nil
	}
	if errors.Is(err, layout.ErrTooLarge) {
		t.Notef("block %s is %v\n", b.ID, err)
		return cmp.Or(t.obstacle(b), BlockOversized), ids, nil
	}
	layout.NoteFailure(t.Rechecks, &b, err)
	unreadable := errors.Is(err, layout.ErrUnreadable) || errors.Is(err, layout.ErrWithheld)
	if !unreadable || ctx.Err() != nil {
		return reason, ids, cmp.Or(ctx.Err(), err)
	}
	exists, existsErr := t.Bucket.Exists(ctx, b.ID.String()+"/"+layout.MetaName)
	if !exists && b.Sources > 0 && !b.Marked { // the listing may lack the block's replacement
		t.inventory.Forget(b.ID)
		t.changed = true
		return BlockAffected, deletionIDs(t.records), existsErr
	}
	t.Notef("block %s is %v\n", b.ID, err)
	return cmp.Or(t.obstacle(b), BlockDamaged), ids, existsErr
}

func deletionIDs(records deleted.Set) (ids []uint64) {
	for _, r := range records {
		ids = append(ids, r.ID)
	}
	return ids
}

// replace marks a block that has data of some deletions, once another block has the samples that are not deleted.
func (t *tenantEraser) replace(ctx context.Context, b *layout.Download, deletions []uint64) (_ Obstacle, err error) {
	replacement := t.inventory.Catalogue().ReplacementOf(&b.Block)
	found, known := t.searched[b.CoveredBy]
	if !known && replacement != nil && t.of.Deletions.AwaitOnlyExpiries() {
		known = len(t.openExpiries(replacement)) == 0
	}
	switch {
	case replacement == nil:
		t.Notef("rewriting %s: %d bytes\n", b.ID, b.Bytes)
		replacement, err = t.rewrite(ctx, []*layout.Download{b}, t.confirm)
		if replacement != nil {
			t.out.Rewritten++
		}
	case !known || found.Erasable:
		return BlockAffected, nil // the replacement's copy will also cover this block
	default:
		err = t.verifyReplacement(ctx, replacement)
	}
	if err != nil {
		return "", err
	}
	reason := catalogue.Erased
	if replacement != nil && t.of.Deletions.AreExpiries(deletions) {
		reason = catalogue.Merged
	}
	fresh, err := t.retire(ctx, &b.Block, replacement, reason)
	t.changed = true
	if fresh {
		t.out.Marked++
	}
	return BlockMarked, err
}
