package listing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/recheck"
)

// Sweeper deletes the marked blocks that this cluster owns or has marked, and its unfinished uploads. It deletes
// meta.json first, so that readers ignore the remaining files, and the deletion mark last, so that any node resumes
// after a crash.
type Sweeper struct {
	// Purger provides the bucket, its clock and a counted listing.
	Purger *Purger
	// Delay is the age that a mark, or each file of an unfinished upload, must have by both the cluster's and the
	// bucket's clock.
	Delay time.Duration
	// Now returns the cluster time, or the zero time while nothing may be deleted. It is called concurrently.
	Now func() time.Time
	// IsWanted reports whether a block belongs to a tenant that exists, and has not expired.
	IsWanted func(*catalogue.Block) bool
	// IsUnwanted reports whether a block must get a deletion mark. A full bucket refuses marks, so such a block is
	// then deleted after the delay without one. It may be nil.
	IsUnwanted func(*catalogue.Block) bool
	// Dir is a directory for verifying one replacement at a time, within the Limits. Default TMPDIR.
	Dir    string
	Limits layout.RewriteLimits
	// Rechecks verifies the replacements that could not be read. It may be nil.
	Rechecks *recheck.Checker

	verifying layout.Semaphore // guards verified
	verified  map[ulid.ULID]verification

	mu sync.Mutex
	// notBefore holds the time until which a block needs no request.
	notBefore map[ulid.ULID]time.Time
}

// Swept is the result of a sweep.
type Swept struct {
	Deleted int
	// Failures has at most one error for each tenant, and one for the blocks without a tenant.
	Failures []error
}

// foreignRecheck is the time between two looks at a block that does not belong to this cluster.
const foreignRecheck = 24 * time.Hour

// sweepPass is the state of one call of Sweep.
type sweepPass struct {
	*Sweeper
	bucket     objstore.Bucket
	listed     *catalogue.Catalogue
	bucketTime func() (time.Time, error)
	recorded   func() (map[ulid.ULID]bool, error)
	out        Swept // guarded by mu
}

// Sweep deletes the blocks that are due. The Inventory may list the bucket meanwhile.
func (s *Sweeper) Sweep(ctx context.Context) Swept {
	last := s.Purger.Inventory.counted.Load()
	if last == nil {
		return Swept{}
	}
	if s.verified == nil {
		s.verifying, s.verified = layout.NewSemaphore(), map[ulid.ULID]verification{}
	}
	damaged := s.Rechecks.Damaged()
	maps.DeleteFunc(s.verified, func(id ulid.ULID, v verification) bool {
		return v.err == nil || damaged[id] == nil || time.Since(v.at) > verificationLifetime
	})
	p := &sweepPass{Sweeper: s, bucket: s.Purger.Bucket, listed: last.catalogue}
	if m := s.Purger.Inventory.Monitor; m != nil {
		p.bucket = m.Unmonitored() // a locked object must not delay uploads
	}
	byTenant := p.candidates(last.unfinished)
	p.bucketTime = sync.OnceValues(func() (time.Time, error) { return s.Purger.BucketTime(ctx) })
	p.recorded = sync.OnceValues(func() (map[ulid.ULID]bool, error) { return s.Purger.Uploads.Filter(ctx, byTenant[""]) })
	_ = layout.Each(ctx, slices.Collect(maps.Values(byTenant)), func(ctx context.Context, blocks []catalogue.Block) error {
		if err := p.sweepTenant(ctx, blocks); err != nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			p.out.Failures = append(p.out.Failures, err)
		}
		return nil // the other tenants continue
	})
	return p.out
}

// candidates returns the blocks that may be due. A block that has lost its meta.json stays in the catalogue, and so is
// not taken for an unfinished upload.
func (p *sweepPass) candidates(unfinished []catalogue.Block) map[string][]catalogue.Block {
	now := p.Now()
	byTenant, notBefore := map[string][]catalogue.Block{}, map[ulid.ULID]time.Time{}
	for _, blocks := range [][]catalogue.Block{p.listed.Blocks, unfinished} {
		for _, b := range blocks {
			switch {
			case now.Before(p.notBefore[b.ID]):
				notBefore[b.ID] = p.notBefore[b.ID]
			case b.Marked, b.UnwantedMs != 0, b.Sources == 0 && now.Sub(b.ID.Timestamp()) >= p.Delay:
				byTenant[b.Tenant] = append(byTenant[b.Tenant], b)
			}
		}
	}
	p.notBefore = notBefore
	return byTenant
}

func (p *sweepPass) postpone(id ulid.ULID, until time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.notBefore[id] = until
}

// sweepTenant deletes blocks before their replacements. It keeps the replacements of a block that fails, because the
// next attempt looks for them.
func (p *sweepPass) sweepTenant(ctx context.Context, blocks []catalogue.Block) (worst error) {
	slices.SortFunc(blocks, func(a, b catalogue.Block) int { return cmp.Or(cmp.Compare(a.Sources, b.Sources), b.ID.Compare(a.ID)) })
	var failed []*catalogue.Block
	for _, b := range blocks {
		if ctx.Err() != nil {
			break
		}
		if b.Sources > 0 && slices.ContainsFunc(failed, func(in *catalogue.Block) bool { return mayReplace(&b, in) }) {
			continue
		}
		err := p.visit(ctx, &b)
		if err == nil {
			continue
		}
		failed = append(failed, &b)
		if !errors.Is(worst, ErrBadReplacement) {
			worst = fmt.Errorf("delete block %s: %w", b.ID, err)
		}
	}
	return worst
}

func (p *sweepPass) visit(ctx context.Context, b *catalogue.Block) error {
	isDue := p.isAbandoned
	if b.Marked {
		isDue = p.hasDueMark
	} else if b.UnwantedMs != 0 {
		isDue = p.isDueWithoutMark
	}
	due, err := isDue(ctx, b)
	if errors.Is(err, layout.ErrRelist) || err != nil && p.bucket.IsObjNotFoundErr(err) { // another node or Thanos was faster, or the mark was withdrawn
		return nil
	}
	if err != nil || !due || p.Now().IsZero() {
		return err
	}
	if err := deleteBlock(ctx, p.bucket, b.ID); err != nil {
		return err
	}
	p.postpone(b.ID, p.Now().Add(foreignRecheck)) // the listing still has the block
	p.mu.Lock()
	defer p.mu.Unlock()
	p.out.Deleted++
	return nil
}

// hasDueMark reports whether a marked block may be deleted.
func (p *sweepPass) hasDueMark(ctx context.Context, b *catalogue.Block) (bool, error) {
	mark, err := layout.ReadMark(ctx, p.bucket, b.ID, layout.DeletionMark)
	if err != nil {
		return false, err
	}
	if p.Purger.Marker().IsByCopy(mark) || (b.Mark.Reason == catalogue.Expired && p.IsWanted(b)) {
		return false, nil
	}
	if own, err := p.isOwn(b, mark.Cluster); err != nil || !own {
		return false, err
	}
	if mark.ID != b.ID || mark.DeletionTime <= 0 {
		return false, fmt.Errorf("its %s is corrupt: restore or delete the mark", layout.DeletionMark)
	}
	if due := time.Unix(mark.DeletionTime, 0).Add(p.Delay); p.Now().Before(due) {
		p.postpone(b.ID, due)
		return false, nil
	}
	if old, err := p.isOld(ctx, path.Join(b.ID.String(), layout.DeletionMark)); err != nil || !old {
		return false, err
	}
	if err := p.checkReplaced(ctx, b, mark); err != nil {
		return false, err
	}
	current, err := layout.ReadMark(ctx, p.bucket, b.ID, layout.DeletionMark) // a verification can take minutes
	return current == mark, err
}

// isDueWithoutMark reports whether a full bucket has kept an unwanted block from being marked for the whole delay.
func (p *sweepPass) isDueWithoutMark(_ context.Context, b *catalogue.Block) (bool, error) {
	if p.Now().Sub(time.UnixMilli(b.UnwantedMs)) < p.Delay || p.IsUnwanted == nil || !p.IsUnwanted(b) {
		return false, nil
	}
	_, err := p.bucketTime()
	return bucket.IsFull(err), nil
}

// isOwn reports whether this cluster has uploaded or marked a block.
func (p *sweepPass) isOwn(b *catalogue.Block, markedBy string) (bool, error) {
	own := maySweep(b, p.Purger.Uploads.Cluster(), markedBy)
	if !own && b.Sources == 0 {
		recorded, err := p.recorded()
		if err != nil {
			return false, err
		}
		own = recorded[b.ID]
	}
	if !own {
		p.postpone(b.ID, p.Now().Add(foreignRecheck))
	}
	return own, nil
}

// isOld reports whether an object has been unchanged for the delay.
func (p *sweepPass) isOld(ctx context.Context, name string) (bool, error) {
	bucketTime, err := p.bucketTime()
	if bucket.IsFull(err) { // reading its clock takes a write
		bucketTime = p.Now()
	} else if err != nil {
		return false, fmt.Errorf("read the bucket's clock: %w", err)
	}
	attrs, err := p.bucket.Attributes(ctx, name)
	return bucketTime.Sub(attrs.LastModified) >= p.Delay, err
}

// isAbandoned reports whether a block is an upload of this cluster that has stopped before meta.json. No upload starts
// under an ID that is older than the delay.
func (p *sweepPass) isAbandoned(ctx context.Context, b *catalogue.Block) (bool, error) {
	if own, err := p.isOwn(b, ""); err != nil || !own {
		return false, err
	}
	names, err := layout.FilesOf(ctx, p.bucket, b.ID)
	for _, name := range names {
		if old, err := p.isOld(ctx, name); err != nil || !old || path.Base(name) == layout.MetaName {
			return false, err
		}
	}
	return len(names) > 0, err
}

func deleteBlock(ctx context.Context, b objstore.Bucket, id ulid.ULID) error {
	names, err := layout.FilesOf(ctx, b, id)
	if err != nil {
		return err
	}
	order := map[string]int{layout.MetaName: -1, layout.DeletionMark: 1}
	slices.SortStableFunc(names, func(x, y string) int { return order[path.Base(x)] - order[path.Base(y)] })
	for _, name := range names {
		if err := layout.DeleteObject(ctx, b, name); err != nil {
			return err
		}
	}
	return nil
}
