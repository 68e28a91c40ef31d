package reader

import (
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/semaphore"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	// maxRequests is the number of requests that a node sends at once.
	maxRequests = 64
	// indexBonus is how much longer an unused index stays than an unused chunk file.
	indexBonus = time.Hour
)

// Usage is an amount of the resources that the cache limits.
type Usage struct {
	// Disk is the size of the fetched pages, and Heap the estimated memory of the open indexes, in bytes.
	Disk, Heap int64
	// Files is the number of copies. Each has a descriptor and a memory map.
	Files int64
}

func (u *Usage) add(more Usage, sign int64) {
	u.Disk += sign * more.Disk
	u.Heap += sign * more.Heap
	u.Files += sign * more.Files
}

// Config configures a Cache. Only Reg is optional.
type Config struct {
	Bucket objstore.Bucket
	// Dir is the directory in which the copies are created.
	Dir    string
	Limits Usage
	// HasSpace reports whether the given number of bytes may be written to Dir.
	HasSpace func(bytes int64) bool
	Reg      prometheus.Registerer
}

// Cache holds partial copies of the bucket's objects. It is safe for concurrent use.
type Cache struct {
	cfg      Config
	requests *semaphore.Weighted
	// overflow is held by the one read that may wait for space, and released wakes that read.
	overflow *semaphore.Weighted
	released chan struct{}
	// written and unwritten divide used.Disk into fetched pages and pages that are being fetched.
	written, unwritten           atomic.Int64
	heap                         atomic.Int64 // equals used.Heap
	sent, receivedBytes, evicted prometheus.Counter

	mu    sync.Mutex
	files map[fileKey]*file
	used  Usage
}

// blockKey identifies a block with its external labels, which an operator may change.
type blockKey struct {
	tenant string
	id     ulid.ULID
	stream uint64
}

func keyOf(b *catalogue.Block) blockKey { return blockKey{b.Tenant, b.ID, b.Stream} }

type fileKey struct {
	blockKey
	name string // relative to the block
	// private is true for the copies of the read that holds Cache.overflow. No other read waits for their locks.
	private bool
}

func (k fileKey) object() string { return k.id.String() + "/" + k.name }

// New returns an empty cache. The caller must close it.
func New(cfg Config) *Cache {
	entries, _ := os.ReadDir(cfg.Dir) // ignore errors: the files that a crash leaves are empty
	for _, e := range entries {
		if left, _ := filepath.Match(filePattern, e.Name()); left {
			_ = os.Remove(filepath.Join(cfg.Dir, e.Name()))
		}
	}
	auto := promauto.With(cfg.Reg)
	c := &Cache{
		cfg: cfg, requests: semaphore.NewWeighted(maxRequests), files: map[fileKey]*file{},
		overflow: semaphore.NewWeighted(1), released: make(chan struct{}, 1),
		sent:          auto.NewCounter(prometheus.CounterOpts{Name: "muster_bucket_read_requests_total", Help: "Requests that queries sent to the bucket."}),
		receivedBytes: auto.NewCounter(prometheus.CounterOpts{Name: "muster_bucket_read_bytes_total", Help: "Bytes of indexes and chunks that queries received from the bucket."}),
		evicted:       auto.NewCounter(prometheus.CounterOpts{Name: "muster_bucket_cache_evictions_total", Help: "Files that were removed from the bucket cache for lack of space."}),
	}
	auto.NewGaugeFunc(prometheus.GaugeOpts{Name: "muster_bucket_cache_bytes", Help: "Disk space that the bucket cache uses."}, func() float64 { return float64(c.Bytes()) })
	auto.NewGauge(prometheus.GaugeOpts{Name: "muster_bucket_cache_limit_bytes", Help: "Disk space that the bucket cache may use."}).Set(float64(c.Limit()))
	return c
}

// Bytes returns the disk space that the cache uses. It never blocks, and the cache may be nil.
func (c *Cache) Bytes() int64 {
	if c == nil {
		return 0
	}
	return c.written.Load()
}

// HeapBytes returns the estimated memory of the open indexes. It never blocks.
func (c *Cache) HeapBytes() int64 { return c.heap.Load() }

// Limit returns the disk space that the cache may use.
func (c *Cache) Limit() int64 { return c.cfg.Limits.Disk }

// Close discards all copies.
func (c *Cache) Close() { c.discard(func(fileKey) bool { return true }) }

// Retain discards the copies of the blocks that are not live in a catalogue.
func (c *Cache) Retain(cat *catalogue.Catalogue) {
	c.discard(func(k fileKey) bool {
		b := cat.Find(k.tenant, k.id)
		return b == nil || !b.IsLive()
	})
}

// Shrink frees the given disk space, as far as files are unused.
func (c *Cache) Shrink(bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for target := c.used.Disk - bytes; c.used.Disk > target; {
		if !c.evict(false) {
			return
		}
	}
}

// discard removes the matching shared files from the cache. A file in use is closed by its last user.
func (c *Cache) discard(matches func(fileKey) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, f := range c.files {
		if !key.private && matches(key) {
			delete(c.files, key)
			c.closeIfUnused(f)
		}
	}
}

// acquire returns the copy of an object, which may not be open yet. The caller must release it.
func (c *Cache) acquire(key fileKey) *file {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.files[key]
	if f == nil {
		f = &file{fileKey: key, opening: semaphore.NewWeighted(1), fetching: semaphore.NewWeighted(1)}
		c.files[key] = f
	}
	f.users++
	return f
}

func (c *Cache) release(f *file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f.users--
	f.rank = time.Now()
	if f.name == blockdir.IndexName {
		f.rank = f.rank.Add(indexBonus)
	}
	if f.users == 0 && (f.used.Disk == 0 || f.private) && c.files[f.fileKey] == f {
		delete(c.files, f.fileKey)
	}
	c.closeIfUnused(f)
	select {
	case c.released <- struct{}{}:
	default:
	}
}

// closeIfUnused closes a file that is neither in the cache nor in use. The caller holds mu.
func (c *Cache) closeIfUnused(f *file) {
	if f.users == 0 && c.files[f.fileKey] != f {
		f.close()
		c.used.add(f.used, -1)
		c.heap.Store(c.used.Heap)
		c.written.Add(-f.used.Disk)
	}
}
