package ship

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/errgroup"
)

// Inventory caches the tenant and size of every block in the bucket, regardless of who uploaded it.
// Blocks are immutable, so each meta.json is read once. Only Bytes is safe for concurrent use.
type Inventory struct {
	Bucket objstore.Bucket
	// TenantLabel is the name of the external label that holds a block's tenant.
	TenantLabel string

	listed []ulid.ULID // IDs of the blocks in the bucket, sorted
	by     string      // value of TenantLabel when the blocks were cached

	mu     sync.Mutex // guards the block cache during concurrent reads
	blocks map[ulid.ULID]inventoried

	bytes atomic.Pointer[map[uint64]int64] // total size by tenant hash; nil before the first Count
}

type inventoried struct {
	tenant uint64 // hash of the tenant name
	bytes  int64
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
	text, err := readObject(ctx, n.Bucket, path.Join(id.String(), metaName))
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
	for _, f := range m.Thanos.Files {
		b.bytes += f.SizeBytes
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blocks[id] = b
	return m, nil
}

// Count reads the meta.json of all uncached blocks and sums the block sizes per tenant. If ctx is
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
	sums := map[uint64]int64{}
	for _, b := range n.blocks {
		sums[b.tenant] += b.bytes
	}
	n.bytes.Store(&sums)
	return nil
}

// Clear forgets all blocks.
func (n *Inventory) Clear() {
	n.listed, n.blocks = nil, nil
	n.bytes.Store(nil)
}

// Bytes returns the total size of a tenant's blocks as of the last Count, or nil if they have not
// been counted.
func (n *Inventory) Bytes(tenant string) *int64 {
	sums := n.bytes.Load()
	if sums == nil {
		return nil
	}
	sum := (*sums)[xxhash.Sum64String(tenant)]
	return &sum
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
