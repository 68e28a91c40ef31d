package ship

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/ship/bucket"
)

// Inventory caches the tenant, size and end of every block in the bucket, regardless of who uploaded
// it. Blocks are immutable, so each meta.json is read once. Only Bytes and EndingBy are safe for
// concurrent use.
type Inventory struct {
	Bucket objstore.Bucket
	// TenantLabel is the name of the external label that holds a block's tenant.
	TenantLabel string

	listed []ulid.ULID // IDs of the blocks in the bucket, sorted
	by     string      // value of TenantLabel when the blocks were cached

	mu     sync.Mutex // guards the block cache during concurrent reads
	blocks map[ulid.ULID]inventoried

	counted atomic.Pointer[map[uint64][]inventoried] // blocks by tenant hash; nil before the first Count
}

type inventoried struct {
	tenant uint64 // hash of the tenant name
	bytes  int64
	id     ulid.ULID
	endMs  int64
	// firstMs and lastMs are the creation times of the block's oldest and newest source.
	firstMs, lastMs int64
	// external is true if neither a receiver nor the Compactor uploaded the block.
	external bool
}

// inventoryReaders is the number of bucket objects that are read concurrently.
const inventoryReaders = 16

// List lists the blocks in the bucket.
func (n *Inventory) List(ctx context.Context) error {
	var blocks []ulid.ULID
	err := n.Bucket.Iter(ctx, "", func(name string) error {
		if id, err := ulid.ParseStrict(strings.TrimSuffix(name, objstore.DirDelim)); err == nil {
			blocks = append(blocks, id)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("list the bucket: %w", err)
	}
	if n.by != n.TenantLabel {
		n.by, n.blocks = n.TenantLabel, nil
	}
	slices.SortFunc(blocks, ulid.ULID.Compare)
	left := make(map[ulid.ULID]inventoried, len(blocks))
	for _, id := range blocks {
		if b, ok := n.blocks[id]; ok {
			left[id] = b
		}
	}
	n.listed, n.blocks = blocks, left
	return nil
}

func (n *Inventory) has(id ulid.ULID) bool {
	_, there := slices.BinarySearchFunc(n.listed, id, ulid.ULID.Compare)
	return there
}

// read reads the meta.json of a listed block. The result is empty if the file is corrupt, or is
// missing because the upload is running or was abandoned.
func (n *Inventory) read(ctx context.Context, id ulid.ULID) (m Meta, err error) {
	text, err := bucket.Read(ctx, n.Bucket, path.Join(id.String(), metaName))
	if err != nil {
		if n.Bucket.IsObjNotFoundErr(err) {
			return m, nil
		}
		return m, fmt.Errorf("read %s of block %s: %w", metaName, id, err)
	}
	if json.Unmarshal(text, &m) != nil {
		m = Meta{}
	}
	b := inventoried{tenant: xxhash.Sum64String(m.Thanos.Labels[n.TenantLabel]), bytes: int64(len(text))}
	b.id, b.endMs, b.external = id, m.MaxTime, m.Thanos.Source != "receive" && m.Thanos.Source != "compactor"
	sources := sourcesOf(id, m)
	b.firstMs, b.lastMs = int64(slices.MinFunc(sources, ulid.ULID.Compare).Time()), int64(slices.MaxFunc(sources, ulid.ULID.Compare).Time())
	for _, f := range m.Thanos.Files {
		b.bytes += f.SizeBytes
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blocks[id] = b
	return m, nil
}

// sourcesOf returns the blocks from which a block was compacted, or the block itself if it names none.
func sourcesOf(id ulid.ULID, m Meta) []ulid.ULID {
	if len(m.Compaction.Sources) == 0 {
		return []ulid.ULID{id}
	}
	return m.Compaction.Sources
}

// Count reads the meta.json of all uncached blocks and groups the blocks by tenant. If ctx is
// canceled, the next call resumes with the unread blocks.
func (n *Inventory) Count(ctx context.Context) error {
	unread := slices.DeleteFunc(slices.Clone(n.listed), func(id ulid.ULID) bool {
		_, seen := n.blocks[id]
		return seen
	})
	err := each(ctx, unread, func(ctx context.Context, id ulid.ULID) error {
		_, err := n.read(ctx, id)
		return err
	})
	if err != nil {
		return err
	}
	byTenant := map[uint64][]inventoried{}
	for _, b := range n.blocks {
		byTenant[b.tenant] = append(byTenant[b.tenant], b)
	}
	n.counted.Store(&byTenant)
	return nil
}

// Clear forgets all blocks.
func (n *Inventory) Clear() {
	n.listed, n.blocks = nil, nil
	n.counted.Store(nil)
}

// Bytes returns the total size of a tenant's blocks as of the last Count, or nil if they have not
// been counted.
func (n *Inventory) Bytes(tenant string) *int64 {
	_, sum, counted := n.EndingBy(map[string]int64{tenant: math.MaxInt64})
	if !counted {
		return nil
	}
	return &sum
}

// EndingBy returns the number and size of the blocks that end at or before their tenant's limit, in
// Unix milliseconds, as of the last Count.
func (n *Inventory) EndingBy(limits map[string]int64) (blocks, bytes int64, counted bool) {
	byTenant := n.counted.Load()
	if byTenant == nil {
		return 0, 0, false
	}
	for tenant, limit := range limits {
		for _, b := range (*byTenant)[xxhash.Sum64String(tenant)] {
			if b.endMs <= limit {
				blocks, bytes = blocks+1, bytes+b.bytes
			}
		}
	}
	return blocks, bytes, true
}

// blocksOf returns a tenant's blocks as of the last Count. The caller must not modify the result.
func (n *Inventory) blocksOf(tenant string) []inventoried {
	if byTenant := n.counted.Load(); byTenant != nil {
		return (*byTenant)[xxhash.Sum64String(tenant)]
	}
	return nil
}

// each calls f for every block, several at a time, until one call fails.
func each(ctx context.Context, blocks []ulid.ULID, f func(context.Context, ulid.ULID) error) error {
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(inventoryReaders)
	for _, id := range blocks {
		work.Go(func() error {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return f(ctx, id)
		})
	}
	return work.Wait()
}
