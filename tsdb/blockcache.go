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

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// ErrManyBlocks is returned when a block cannot be opened because too many blocks are being read.
var ErrManyBlocks = errors.New("too many old blocks are being read at once: query a shorter time range or fewer tenants")

// idleBlockTime is how long a block stays open after its last reader has finished.
const idleBlockTime = time.Minute

// BlockCache keeps finished blocks open while they are read, and for a minute afterwards. Each file
// of an open block uses a file descriptor and a memory map, and the operating system limits both.
// The cache bounds the number of open files across all stores that share it.
type BlockCache struct {
	limits *oslimit.Limits
	hashes hashIndexes
	tables seriesTables

	mu     sync.Mutex
	blocks map[string]*openBlock // open blocks, keyed by directory
	files  int64                 // number of files in all open blocks
	unused []*openBlock          // blocks to close after mu is released
	closed bool
}

// openBlock is an entry of the block cache. BlockCache.mu guards readers, lastRead and dropped.
type openBlock struct {
	dir   string
	files int64
	open  func() (blockdir.Files, error) // opens the block on the first call and caches the result

	readers  int
	lastRead time.Time // time at which the last reader finished
	dropped  bool      // whether the block has left the cache, so that its last reader closes it
}

// NewBlockCache returns an empty cache that stays within the given process limits.
func NewBlockCache(limits *oslimit.Limits) *BlockCache {
	return &BlockCache{limits: limits, blocks: map[string]*openBlock{}, tables: seriesTables{limits: limits, blocks: map[string]*searchedBlock{}}}
}

// change runs f with mu held, then closes the blocks that f added to the unused list.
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
			_ = block.Close() // the block is read-only, so a close error loses no data
		}
	}
}

// acquire returns the block in dir, which the caller must release. The error is fs.ErrNotExist if
// the block was removed, and ErrManyBlocks if too many blocks are open.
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

// find returns the cached block in dir and adds a reader to it, or returns nil if the block is not
// cached. The caller holds mu.
func (c *BlockCache) find(dir string) *openBlock {
	b := c.blocks[dir]
	if b != nil {
		b.readers++
	}
	return b
}

// add returns the cached block in dir with a reader added, and creates the cache entry if it is
// missing. The caller holds mu.
func (c *BlockCache) add(dir string, files int64) (*openBlock, error) {
	if b := c.find(dir); b != nil {
		return b, nil
	}
	if c.closed {
		return nil, fmt.Errorf("closed: %w", ErrNotReady)
	}
	most := c.limits.BlockFiles(c.files)
	if c.files+files > most {
		c.evict(most*7/8 - files) // free an extra eighth of the limit, so that evictions are rare
	}
	// A block that exceeds the file limit by itself may be opened if no other block is open.
	if c.files+files > most && c.files > 0 {
		return nil, ErrManyBlocks
	}
	c.files += files
	b := &openBlock{dir: dir, files: files, readers: 1}
	b.open = sync.OnceValues(func() (blockdir.Files, error) {
		c.limits.Add(files)
		return blockdir.OpenFiles(dir, keepRaw)
	})
	c.blocks[dir] = b
	return b, nil
}

// evict drops blocks without readers, least recently used first, until the number of open files is
// within the given limit. The caller holds mu.
func (c *BlockCache) evict(most int64) {
	byUse := slices.SortedFunc(maps.Values(c.blocks), func(a, b *openBlock) int { return a.lastRead.Compare(b.lastRead) })
	for _, b := range byUse {
		if c.files > most && b.readers == 0 {
			c.drop(b)
		}
	}
}

// drop removes a block from the cache. The caller holds mu.
func (c *BlockCache) drop(b *openBlock) {
	delete(c.blocks, b.dir)
	b.dropped = true
	c.closeUnused(b)
}

// closeUnused queues a block for closing if it was dropped and has no readers. The caller holds mu.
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

// Drop removes the block in dir from the cache because the block is being deleted or moved. Current
// readers can continue to use it.
func (c *BlockCache) Drop(dir string) {
	c.tables.drop(dir)
	c.change(func() {
		if b := c.blocks[dir]; b != nil {
			c.drop(b)
		}
	})
}

// closeIdle closes blocks that have not been read for idleBlockTime.
func (c *BlockCache) closeIdle(now time.Time) {
	c.hashes.dropIdle(now)
	c.tables.dropIdle(now.Add(-idleBlockTime))
	c.change(func() {
		for _, b := range c.blocks {
			if b.readers == 0 && now.Sub(b.lastRead) >= idleBlockTime {
				c.drop(b)
			}
		}
	})
}

// Close closes all blocks. A block that is being read is closed when its last reader finishes.
func (c *BlockCache) Close() {
	c.tables.dropIdle(time.Now())
	c.change(func() {
		c.closed = true
		for _, b := range c.blocks {
			c.drop(b)
		}
	})
}

// Open returns the number of open blocks.
func (c *BlockCache) Open() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.blocks)
}

// openEach opens a querier for each block.
func openEach(c *BlockCache, blocks []blockSpan, dir func(blockSpan) string, mint, maxt int64, owner *tenant) ([]storage.ChunkQuerier, error) {
	var qs []storage.ChunkQuerier
	for _, b := range blocks {
		q, err := c.chunkQuerier(dir(b), mint, maxt, owner)
		if err == nil {
			qs = append(qs, q)
		} else if err = owner.openFailed(dir(b), err); err != nil {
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

// chunkQuerier returns a querier for the block in dir. The block stays open until the querier is
// closed.
func (c *BlockCache) chunkQuerier(dir string, mint, maxt int64, owner *tenant) (storage.ChunkQuerier, error) {
	b, err := c.acquire(dir)
	if err != nil {
		return nil, fmt.Errorf("open block: %w", err)
	}
	block, err := b.open()
	if err != nil {
		c.Drop(dir) // let the next reader retry opening the block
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
