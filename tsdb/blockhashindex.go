package tsdb

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/pace"
)

type hashFilterKey struct{}

// WithHashFilter returns a context in which a Select of all series may omit series whose label hash
// the given function rejects. Blocks skip these series without decoding them; the head still
// returns all series.
func WithHashFilter(ctx context.Context, chosen func(hash uint64) bool) context.Context {
	return context.WithValue(ctx, hashFilterKey{}, chosen)
}

// hashIndexBytes limits the total size of a node's hash indexes. The most recently used index is
// kept even if it exceeds the limit.
const hashIndexBytes = 64 << 20

// hashIndex holds the label hash of every series in a block, to find the series of given slots
// quickly. During copying, each receiving store reads different slots of the same block, several
// times.
type hashIndex struct {
	dir      string
	lastUsed time.Time // lastUsed and bytes are guarded by hashIndexes.mu
	bytes    int

	building chan struct{} // lock held while the index is built; hashes is immutable afterwards
	hashes   []uint64      // label hashes in the order of the block's series
}

// hashIndexes is an LRU cache of hash indexes, with the least recently used index first.
type hashIndexes struct {
	mu  sync.Mutex
	all []*hashIndex
}

// of returns the cached index of label hashes for the block in dir. The index may not be
// built yet.
func (c *hashIndexes) of(dir string) *hashIndex {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := &hashIndex{dir: dir, building: make(chan struct{}, 1)}
	if i := slices.IndexFunc(c.all, func(h *hashIndex) bool { return h.dir == dir }); i >= 0 {
		h = c.all[i]
		c.all = slices.Delete(c.all, i, i+1)
	}
	h.lastUsed, c.all = time.Now(), append(c.all, h)
	return h
}

// charge records the size of an index, and evicts the least recently used indexes if the cache is
// too large.
func (c *hashIndexes) charge(h *hashIndex, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h.bytes = max(bytes, hashIndexBytes/256) // a minimum size bounds the number of cached indexes
	total := 0
	for i, one := range slices.Backward(c.all) {
		if total += one.bytes; total > hashIndexBytes && i < len(c.all)-1 {
			c.all = slices.Delete(c.all, 0, i+1)
			return
		}
	}
}

func (c *hashIndexes) dropIdle(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = slices.DeleteFunc(c.all, func(h *hashIndex) bool { return now.Sub(h.lastUsed) >= idleBlockTime })
}

// load returns the hash index of the block in dir, and builds it from ix if needed.
func (c *hashIndexes) load(ctx context.Context, dir string, ix promtsdb.IndexReader) (_ *hashIndex, err error) {
	h := c.of(dir)
	select {
	case h.building <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	defer func() { <-h.building }()
	if h.hashes == nil {
		h.hashes, err = readHashes(ctx, ix)
		c.charge(h, 8*cap(h.hashes))
	}
	return h, err
}

// readHashes returns the label hashes of all series of an index, or nil and an error.
func readHashes(ctx context.Context, ix promtsdb.IndexReader) ([]uint64, error) {
	all, err := ix.Postings(ctx, "", "")
	if err != nil {
		return nil, err
	}
	var (
		hashes   = []uint64{}
		builder  labels.ScratchBuilder
		throttle pace.Throttle
	)
	for all.Next() && ctx.Err() == nil {
		throttle.Step(ctx)
		if err := ix.Series(all.At(), &builder, nil); err != nil {
			return nil, err
		}
		hashes = append(hashes, builder.Labels().Hash())
	}
	if err := cmp.Or(all.Err(), ctx.Err()); err != nil {
		return nil, err
	}
	return hashes, nil
}

// choose returns the series whose label hash the given function accepts. The postings argument must
// list all series in the block.
func (h *hashIndex) choose(all index.Postings, chosen func(uint64) bool) index.Postings {
	var refs []storage.SeriesRef
	for i := 0; all.Next(); i++ {
		if i >= len(h.hashes) || chosen(h.hashes[i]) {
			refs = append(refs, all.At())
		}
	}
	if err := all.Err(); err != nil {
		return index.ErrPostings(err)
	}
	return index.NewListPostings(refs)
}
