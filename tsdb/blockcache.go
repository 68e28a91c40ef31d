package tsdb

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// ErrManyBlocks says that too many old blocks are being read to open another one.
var ErrManyBlocks = errors.New("too many old blocks are being read at once: query less time or fewer tenants")

// idleBlockTime is how long a block stays open after its last reader.
const idleBlockTime = time.Minute

// BlockCache keeps finished blocks open while they are read, and for a minute after. Each
// file of an open block costs a descriptor and a memory map, of which a process may have
// few. The cache limits their number for all stores of the node that share it.
type BlockCache struct {
	limits *oslimit.Limits
	hashes hashIndexes

	mu     sync.Mutex
	blocks map[string]*openBlock // by directory
	files  int64                 // of all open blocks
	unused []*openBlock          // to be closed when mu is released
	closed bool
}

// openBlock is a block in the cache. The cache's mu guards the fields below open.
type openBlock struct {
	dir   string
	files int64
	open  func() (*promtsdb.Block, error) // opens the block when it is first called

	readers  int
	lastRead time.Time // when the last reader left
	dropped  bool      // no longer in the cache: closed after its last reader
}

// NewBlockCache makes an empty cache that observes limits.
func NewBlockCache(limits *oslimit.Limits) *BlockCache {
	return &BlockCache{limits: limits, blocks: map[string]*openBlock{}}
}

// change runs f with mu held, and closes the blocks that f leaves unused.
func (c *BlockCache) change(f func()) {
	c.mu.Lock()
	f()
	unused := c.unused
	c.unused = nil
	c.mu.Unlock()
	for _, b := range unused {
		block, err := b.open()
		c.limits.Add(-b.files)
		if err == nil {
			_ = block.Close() // it was only read
		}
	}
}

// acquire gives the block in dir to a reader, who has to release it. The error is
// fs.ErrNotExist if the block was removed, and ErrManyBlocks if too many are open.
func (c *BlockCache) acquire(dir string) (b *openBlock, err error) {
	c.change(func() { b = c.find(dir) })
	if b != nil {
		return b, nil
	}
	chunks, err := os.ReadDir(filepath.Join(dir, blockdir.ChunksName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	c.change(func() { b, err = c.add(dir, int64(len(chunks))+1) })
	return b, err
}

// find gives a block in the cache to a reader; nil if it is not there. The caller holds mu.
func (c *BlockCache) find(dir string) *openBlock {
	b := c.blocks[dir]
	if b != nil {
		b.readers++
	}
	return b
}

// add is find for a block that may have to be added. The caller holds mu.
func (c *BlockCache) add(dir string, files int64) (*openBlock, error) {
	if b := c.find(dir); b != nil {
		return b, nil
	}
	if c.closed {
		return nil, fmt.Errorf("closed: %w", ErrNotReady)
	}
	most := c.limits.BlockFiles(c.files)
	if c.files+files > most {
		c.evict(most*7/8 - files) // an eighth more than necessary, so that it is needed seldom
	}
	// A single block may have more files than that. It is read alone.
	if c.files+files > most && c.files > 0 {
		return nil, ErrManyBlocks
	}
	c.files += files
	b := &openBlock{dir: dir, files: files, readers: 1}
	b.open = sync.OnceValues(func() (*promtsdb.Block, error) {
		c.limits.Add(files)
		return promtsdb.OpenBlock(nil, dir, nil, keepRaw)
	})
	c.blocks[dir] = b
	return b, nil
}

// evict drops blocks without a reader, the longest unused first, until not more than most files
// are open. The caller holds mu.
func (c *BlockCache) evict(most int64) {
	byUse := slices.SortedFunc(maps.Values(c.blocks), func(a, b *openBlock) int { return a.lastRead.Compare(b.lastRead) })
	for _, b := range byUse {
		if c.files > most && b.readers == 0 {
			c.drop(b)
		}
	}
}

// drop takes a block out of the cache. The caller holds mu.
func (c *BlockCache) drop(b *openBlock) {
	delete(c.blocks, b.dir)
	b.dropped = true
	c.closeUnused(b)
}

// closeUnused closes a block that was dropped and has no reader. The caller holds mu.
func (c *BlockCache) closeUnused(b *openBlock) {
	if b.dropped && b.readers == 0 {
		c.files -= b.files
		c.unused = append(c.unused, b)
	}
}

// release ends a reader's use of a block.
func (c *BlockCache) release(b *openBlock) {
	c.change(func() {
		b.readers--
		b.lastRead = time.Now()
		c.closeUnused(b)
	})
}

// Drop takes the block in dir out of the cache, because it is being removed or moved. Its
// readers continue.
func (c *BlockCache) Drop(dir string) {
	c.change(func() {
		if b := c.blocks[dir]; b != nil {
			c.drop(b)
		}
	})
}

// closeIdle closes blocks that were not read for a while.
func (c *BlockCache) closeIdle(now time.Time) {
	c.hashes.dropIdle(now)
	c.change(func() {
		for _, b := range c.blocks {
			if b.readers == 0 && now.Sub(b.lastRead) >= idleBlockTime {
				c.drop(b)
			}
		}
	})
}

// Close closes all blocks; those with readers when these have finished.
func (c *BlockCache) Close() {
	c.change(func() {
		c.closed = true
		for _, b := range c.blocks {
			c.drop(b)
		}
	})
}

// Open is the number of open blocks.
func (c *BlockCache) Open() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.blocks)
}

// A BlockOwner decides about blocks that cannot be read.
type BlockOwner interface {
	// OpenFailed gets the error with which a block could not be opened for a query, and
	// returns that with which the query fails; nil leaves the block out.
	OpenFailed(dir string, err error) error
	// ReadFailed says that an open block has data that cannot be decoded. It does not wait,
	// and may be called often.
	ReadFailed(dir string)
}

// ChunkQuerier reads the samples of blocks in [mint, maxt], in milliseconds, both ends
// included. The caller closes the querier, and the blocks stay open until then.
func (c *BlockCache) ChunkQuerier(blocks []blockdir.Block, mint, maxt int64, owner BlockOwner) (storage.ChunkQuerier, error) {
	qs, err := openEach(c, blocks, func(b blockdir.Block) string { return b.Dir }, mint, maxt, owner)
	if err != nil {
		return nil, err
	}
	return mergeChunks(qs), nil
}

// openEach opens a querier for each block.
func openEach[B any](c *BlockCache, blocks []B, dir func(B) string, mint, maxt int64, owner BlockOwner) ([]storage.ChunkQuerier, error) {
	var qs []storage.ChunkQuerier
	for _, b := range blocks {
		q, err := c.chunkQuerier(dir(b), mint, maxt, owner)
		if err == nil {
			qs = append(qs, q)
		} else if err = owner.OpenFailed(dir(b), err); err != nil {
			return nil, errors.Join(err, closeAll(qs))
		}
	}
	return qs, nil
}

func closeAll(qs []storage.ChunkQuerier) error {
	var errs []error
	for _, q := range qs {
		errs = append(errs, q.Close())
	}
	return errors.Join(errs...)
}

// chunkQuerier reads the block in dir, which stays open until the querier is closed.
func (c *BlockCache) chunkQuerier(dir string, mint, maxt int64, owner BlockOwner) (storage.ChunkQuerier, error) {
	b, err := c.acquire(dir)
	if err != nil {
		return nil, fmt.Errorf("open block: %w", err)
	}
	block, err := b.open()
	if err != nil {
		c.Drop(dir) // the next reader tries again
		c.release(b)
		return nil, fmt.Errorf("open block: %w", err)
	}
	q, err := c.queryBlock(block, mint, maxt, owner)
	if err != nil {
		c.release(b)
		return nil, fmt.Errorf("read block %s: %w", filepath.Base(dir), err)
	}
	return newQuerier(q, func() { c.release(b) }), nil
}
