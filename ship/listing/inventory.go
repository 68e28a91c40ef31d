package listing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// Inventory lists the bucket and builds its catalogue. It reads only the meta.json files that are new or
// have changed. Only Catalogue, Bytes and EndingBy are safe for concurrent use.
type Inventory struct {
	Bucket objstore.Bucket
	// Monitor verifies the identity of the Bucket after each listing, and its reads before a fault counts. If it is nil,
	// neither is verified.
	Monitor *ship.MonitoredBucket
	// Uploads attributes blocks to their owners. It may be nil.
	Uploads *layout.Uploads
	// Marker marks the new blocks that have only samples of undone imports. It may be nil.
	Marker *Purger
	// Header describes the next listing. Only its labels are required.
	Header catalogue.Header
	// Audit compares the last listing with the blocks that should exist. It may be nil.
	Audit *Audit

	header catalogue.Header // of the last listing

	mu       sync.Mutex // guards the maps during concurrent reads
	listed   map[ulid.ULID]listedBlock
	blocks   map[ulid.ULID]catalogue.Block
	examined map[ulid.ULID]bool // blocks that were looked up in the upload records
	failures map[ulid.ULID]int  // failed reads of meta.json in a row

	counted atomic.Pointer[count] // nil before the first Count
}

// count is the immutable result of a Count.
type count struct {
	catalogue *catalogue.Catalogue
	// unfinished holds the ID and the mark of each block that is missing from the catalogue, unless it is Damaged.
	unfinished []catalogue.Block
}

// listedBlock is the state of a block's directory in the last listing.
type listedBlock struct {
	modifiedMs      int64 // of meta.json
	hasMeta, marked bool
	noCompact       bool
	read, damaged   bool // whether meta.json needs no further read, and whether it is corrupt or unreadable
	unreadable      bool
	markMs          int64 // see catalogue.Mark.ModifiedMs
	// files is the number of the index and chunk files, and filesMs their newest modification time.
	files   int
	filesMs int64
}

func (l *listedBlock) add(file string, modifiedMs int64) {
	switch {
	case file == layout.DeletionMark:
		l.marked = true
		l.markMs = max(modifiedMs, 1)
	case file == layout.NoCompactMark:
		l.noCompact = true
	case file == layout.MetaName:
		l.hasMeta = true
		l.modifiedMs = modifiedMs
	case file == layout.IndexName, path.Dir(file) == layout.ChunksName:
		l.files++
		l.filesMs = max(l.filesMs, modifiedMs)
	}
}

// Resume lets the first listing reuse the entries of a catalogue, which may be nil.
func (n *Inventory) Resume(from *catalogue.Catalogue) {
	if from == nil || n.blocks != nil {
		return
	}
	n.header, n.blocks = from.Header, make(map[ulid.ULID]catalogue.Block, len(from.Blocks))
	for _, b := range from.Blocks {
		n.blocks[b.ID] = b
	}
}

// List lists the blocks in the bucket.
//
// A listing is not atomic, and the Compactor uploads a block before it marks that block's inputs. List
// therefore finds the marks first, and the blocks in a second pass.
func (n *Inventory) List(ctx context.Context) error {
	var listed map[ulid.ULID]listedBlock
	files := map[ulid.ULID]listedBlock{}
	err := n.eachObject(ctx, func(name string, modifiedMs int64) {
		dir, file, _ := strings.Cut(name, objstore.DirDelim)
		if id, err := ulid.ParseStrict(dir); err == nil && layout.IsFile(name) {
			l := files[id]
			l.add(file, modifiedMs)
			files[id] = l
		}
	})
	if err == nil {
		listed, err = n.listBlocks(ctx, files)
	}
	if errors.Is(err, fs.ErrNotExist) { // a file was renamed or deleted while its directory was listed
		err = layout.ErrRelist
	}
	if n.Monitor != nil && err == nil {
		err = n.Monitor.CheckIdentity(ctx) // a missing or unmounted directory lists as empty
	}
	if err != nil {
		return fmt.Errorf("list the bucket: %w", err)
	}
	blocks, examined := make(map[ulid.ULID]catalogue.Block, len(listed)), map[ulid.ULID]bool{}
	for id, l := range listed {
		if b, ok := n.blocks[id]; ok && n.header.Labels == n.Header.Labels {
			// A deleted block's directory can outlast its mark.
			b.Marked = l.marked || (b.Marked && !l.hasMeta)
			l.read = l.hasMeta && l.modifiedMs == b.ModifiedMs && b.Digest != 0 // the entries of release 0.6.0 lack fields
			b.NoCompact = l.noCompact
			blocks[id], listed[id] = b, l
			if n.examined[id] && l.read && n.Header.ListedMs-b.UploadedMs > layout.MaxUploadAge.Milliseconds() { // a young block's record may be late
				examined[id] = true
			}
		}
	}
	maps.DeleteFunc(n.failures, func(id ulid.ULID, _ int) bool { return !listed[id].hasMeta })
	n.header, n.listed, n.blocks, n.examined = n.Header, listed, blocks, examined
	return nil
}

// listBlocks returns the blocks that have files now, each with its entry from the first pass.
func (n *Inventory) listBlocks(ctx context.Context, first map[ulid.ULID]listedBlock) (map[ulid.ULID]listedBlock, error) {
	listed, allKnown := map[ulid.ULID]listedBlock{}, true
	add := func(name string) {
		if id, isBlock := layout.BlockOf(name); isBlock {
			l, known := first[id]
			listed[id], allKnown = l, allKnown && known
		}
	}
	err := n.Bucket.Iter(ctx, "", func(name string) error { add(name); return nil })
	if err != nil || allKnown {
		return listed, err
	}
	// A directory is either new or empty. There may be too many empty directories to examine each.
	clear(listed)
	return listed, layout.EachFile(ctx, n.Bucket, "", add)
}

// eachObject calls f for all objects. The time is 0 if the provider's listings have none.
func (n *Inventory) eachObject(ctx context.Context, f func(name string, modifiedMs int64)) error {
	if !slices.Contains(n.Bucket.SupportedIterOptions(), objstore.UpdatedAt) {
		return n.Bucket.Iter(ctx, "", func(name string) error { f(name, 0); return nil }, objstore.WithRecursiveIter())
	}
	return n.Bucket.IterWithAttributes(ctx, "", func(o objstore.IterObjectAttributes) error {
		modified, _ := o.LastModified()
		f(o.Name, max(modified.UnixMilli(), 0))
		return nil
	}, objstore.WithRecursiveIter(), objstore.WithUpdatedAt())
}

// read reads a block's meta.json. The result has no sources if the file is missing, corrupt or unreadable.
func (n *Inventory) read(ctx context.Context, id ulid.ULID) (catalogue.Meta, error) {
	m, err := layout.ReadMetaOrNone(ctx, n.Bucket, id, n.header.Labels)
	if n.isUnreadable(ctx, id, err) {
		return m, nil
	}
	return m, err
}

// maxReadFailures is the number of failed reads of a meta.json after which listings continue without it.
const maxReadFailures = 3

// isUnreadable notes the result of a read of meta.json, and reports whether its error is lasting.
func (n *Inventory) isUnreadable(ctx context.Context, id ulid.ULID, err error) bool {
	if ctx.Err() != nil {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if err == nil || errors.Is(err, catalogue.ErrNoMeta) || errors.Is(err, catalogue.ErrBadMeta) {
		delete(n.failures, id)
		return false
	}
	if n.failures == nil {
		n.failures = map[ulid.ULID]int{}
	}
	n.failures[id]++
	return bucket.IsUnreadable(err) || n.failures[id] > maxReadFailures
}

// add reads the meta.json of a listed block. If the file has been damaged or lost, the block keeps its
// former entry, so that queries still miss it.
func (n *Inventory) add(ctx context.Context, id ulid.ULID) error {
	m, err := catalogue.ReadMeta(ctx, n.Bucket, id, n.header.Labels)
	unreadable := n.isUnreadable(ctx, id, err)
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listed[id]
	switch {
	case err == nil:
		m.Marked, m.NoCompact, m.ModifiedMs = l.marked, l.noCompact, l.modifiedMs
		if former := n.blocks[id]; former.Stream == m.Stream && (former.Digest == m.Digest || former.ModifiedMs == m.ModifiedMs) {
			m.Owner = former.Owner
			m.Imported = former.Imported
		}
		n.blocks[id] = m.Block
		l.hasMeta = true
	case unreadable:
		l.hasMeta = true
		l.damaged = true
		l.unreadable = true
	case errors.Is(err, catalogue.ErrBadMeta):
		l.damaged = true
	case !errors.Is(err, catalogue.ErrNoMeta):
		return err
	case l.hasMeta && !l.marked:
		return layout.ErrRelist
	}
	l.read = true
	n.listed[id] = l
	return nil
}

// readMarks updates the entries' marks. It reads each mark once, and does not follow the marks of a copy.
func (n *Inventory) readMarks(ctx context.Context, blocks []catalogue.Block) error {
	var unread []*catalogue.Block
	for i, b := range blocks {
		if l := n.listed[b.ID]; l.markMs != b.Mark.ModifiedMs {
			blocks[i].Mark = catalogue.Mark{}
			if l.marked && n.header.Instance != 0 {
				unread = append(unread, &blocks[i])
			}
		}
	}
	err := layout.Each(ctx, unread, func(ctx context.Context, b *catalogue.Block) error {
		mark, err := layout.ReadMark(ctx, n.Bucket, b.ID, layout.DeletionMark)
		switch {
		case err == nil && mark == (layout.DeletionMarkFile{}): // the response may be a proxy's page, so the next listing reads it again
		case err == nil:
			b.Mark = mark.Entry(n.header.Cluster, n.listed[b.ID].markMs)
		case n.Bucket.IsObjNotFoundErr(err):
			b.Marked, err = n.isBeingDeleted(ctx, b.ID)
		case n.isUnreadable(ctx, b.ID, err):
			return nil
		}
		return err
	})
	for i, b := range blocks {
		blocks[i].Marked = b.Marked && !n.header.IsCopy(b.Mark.Author)
	}
	return err
}

// isBeingDeleted tells a deletion from a withdrawal, if a mark has disappeared since the listing.
func (n *Inventory) isBeingDeleted(ctx context.Context, id ulid.ULID) (bool, error) {
	exists, err := n.Bucket.Exists(ctx, path.Join(id.String(), layout.MetaName))
	return !exists, err
}

// describe completes the entries of a catalogue.
func (n *Inventory) describe(ctx context.Context, c *catalogue.Catalogue, tenants []string) error {
	if err := n.readMarks(ctx, c.Blocks); err != nil {
		return err
	}
	c.Copies = c.CopiesIn(c.Blocks)
	err := layout.Each(ctx, tenants, func(ctx context.Context, tenant string) error { return n.attribute(ctx, c, tenant) })
	if err != nil {
		return err
	}
	if n.Audit != nil {
		if err := n.Audit.run(ctx, n, c); err != nil {
			return err
		}
	}
	return layout.Each(ctx, tenants, func(ctx context.Context, tenant string) error { return n.findCovers(ctx, c.Of(tenant)) })
}

// Count builds the catalogue of the last listing. After an error, the next call resumes.
func (n *Inventory) Count(ctx context.Context) error {
	unread := slices.DeleteFunc(slices.Collect(maps.Keys(n.listed)), func(id ulid.ULID) bool { return n.listed[id].read })
	if err := layout.Each(ctx, unread, n.add); err != nil {
		return err
	}
	c, tenants := catalogue.New(n.header, slices.AppendSeq(make([]catalogue.Block, 0, len(n.blocks)), maps.Values(n.blocks))), []string{}
	for i, b := range c.Blocks {
		if b.Tenant != "" && (i == 0 || c.Blocks[i-1].Tenant != b.Tenant) {
			tenants = append(tenants, b.Tenant)
		}
	}
	err := n.describe(ctx, c, tenants)
	for _, b := range c.Blocks {
		n.blocks[b.ID] = b
	}
	if err != nil {
		return err
	}
	var unfinished []catalogue.Block
	for id, l := range n.listed {
		switch _, known := n.blocks[id]; {
		case known:
		case l.damaged && !l.marked:
			c.Damaged = append(c.Damaged, id)
		default:
			unfinished = append(unfinished, catalogue.Block{ID: id, Marked: l.marked})
		}
	}
	slices.SortFunc(c.Damaged, ulid.ULID.Compare)
	c.Unreadable = slices.DeleteFunc(slices.Clone(c.Damaged), func(id ulid.ULID) bool { return !n.listed[id].unreadable })
	if err := n.confirmFaults(ctx, c); err != nil {
		return err
	}
	n.counted.Store(&count{c, unfinished})
	return nil
}

// Catalogue returns the result of the last Count, or nil.
func (n *Inventory) Catalogue() *catalogue.Catalogue {
	return cmp.Or(n.counted.Load(), &count{}).catalogue
}

// Clear forgets all blocks.
func (n *Inventory) Clear() {
	n.listed, n.blocks, n.examined = nil, nil, nil
	n.counted.Store(nil)
}

// Bytes returns the total size of a tenant's live blocks as of the last Count, or nil if they have not
// been counted.
func (n *Inventory) Bytes(tenant string) *int64 {
	_, sum, counted := n.EndingBy(map[string]int64{tenant: math.MaxInt64})
	if !counted {
		return nil
	}
	return &sum
}

// EndingBy returns the number and size of the live blocks that end at or before their tenant's limit, in
// Unix milliseconds, as of the last Count.
func (n *Inventory) EndingBy(limits map[string]int64) (blocks, bytes int64, counted bool) {
	c := n.Catalogue()
	for tenant, limit := range limits {
		more, size := c.Size(tenant, limit)
		blocks, bytes = blocks+more, bytes+size
	}
	return blocks, bytes, c != nil
}
