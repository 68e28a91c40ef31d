package tsdb

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/census"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// Usage reports what tenants use of this store.
type Usage struct{ d *DB }

// Usage gives access to the reports.
func (d *DB) Usage() Usage { return Usage{d} }

// A Part says for which series of a tenant this store answers, so that the answers of all
// stores have each series once.
type Part struct {
	// Slots are the slots of these series; nil: none.
	Slots *SlotSet
	// Arrived says for each slot until when, in Unix milliseconds, series were created here
	// only because the slot had moved here. Nil: all slots have been here for long.
	Arrived []int64
	// TenantArrived says the same of all slots, if the tenant has moved to another ring.
	TenantArrived int64
}

func (p Part) arrived(key uint64) int64 {
	if p.Arrived == nil {
		return p.TenantArrived
	}
	return max(p.TenantArrived, p.Arrived[key&uint64(len(p.Arrived)-1)])
}

// TenantUse is what a tenant uses of this node.
type TenantUse struct {
	// Series is the number of series in the Part, and NewSeries that of those created within
	// newSeriesAge.
	Series, NewSeries int64
	// MemoryBytes is estimated.
	MemoryBytes int64
	// DiskBytes are those of the tenant's directory, measured from time to time, see MeasureDisk.
	DiskBytes int64
}

const (
	// seriesBytes is the memory of an active series with its labels, its share of the index and
	// its newest samples, and of what the garbage collector leaves. docs/performance.md says how
	// it was measured, with 10 labels a series.
	seriesBytes = 1500
	// openBytes is the memory of an open TSDB without series.
	openBytes = 360 << 10
)

// Tenant says what a key uses; nothing if it is not served.
func (u Usage) Tenant(ctx context.Context, key Key, part Part) (use TenantUse, err error) {
	t, err := u.d.findAny(key)
	if err != nil {
		return use, nil // it was deleted meanwhile
	}
	if disk := t.disk.last.Load(); disk != nil {
		use.DiskBytes = disk.bytes
	}
	e := t.peek()
	if e == nil {
		return use, nil
	}
	defer t.release(e)
	use.MemoryBytes = openBytes + seriesBytes*int64(e.db.Head().NumSeries())
	if part.Slots == nil {
		return use, nil
	}
	use.Series = e.counter.countOnce(part.Slots)
	ix, err := e.db.Head().Index()
	if err != nil {
		return use, err
	}
	defer ix.Close()
	// The time that this takes depends only on how many new series the head has.
	since := e.creations.recent(e.cfg.Now())
	err = walkHead(ctx, ix, since.ref, func(ref storage.SeriesRef, hash uint64) {
		if key := e.counter.keyOf(hash); e.counter.counts(ref, key, part.Slots) && since.isNew(ref, part.arrived(key)) {
			use.NewSeries++
		}
	})
	return use, err
}

// Cardinality examines the series of a key that are in a part, and gives at most limit
// entries in each list, twice as many labels. Nil: the tenant is not open. A million series
// take a second of processor time, and half of the time the processor is left to writes.
func (u Usage) Cardinality(ctx context.Context, key Key, part Part, limit int) (c *census.Cardinality, err error) {
	if part.Slots != nil {
		u.d.ifOpen(key, func(e *engine) { c, err = e.cardinality(ctx, part, limit) })
	}
	if err != nil {
		return nil, fmt.Errorf("cardinality of %s: %w", key, err)
	}
	return c, nil
}

func (e *engine) cardinality(ctx context.Context, part Part, limit int) (*census.Cardinality, error) {
	head := e.db.Head()
	ix, err := head.Index()
	if err != nil {
		return nil, err
	}
	defer ix.Close()
	since, counted := e.creations.recent(e.cfg.Now()), census.New(ix, limit)
	builder := labels.NewScratchBuilder(0)
	var metas []chunks.Meta
	var throttle pace.Throttle
	err = walkHead(ctx, ix, 0, func(ref storage.SeriesRef, hash uint64) {
		throttle.Wait()
		if key := e.counter.keyOf(hash); e.counter.counts(ref, key, part.Slots) && ix.Series(ref, &builder, &metas) == nil {
			counted.Add(ref, len(metas), since.isNew(ref, part.arrived(key)))
		}
	})
	if err != nil {
		return nil, err
	}
	c, err := counted.Count(ctx)
	c.MinTime, c.MaxTime, c.NewSince = head.MinTime(), head.MaxTime(), since.from
	return c, err
}

// seriesPerCheck is how many series are searched between two checks of the context.
const seriesPerCheck = 1 << 12

// walkHead calls f with each series of a head's index whose reference is above after, and with the
// hash of its labels.
func walkHead(ctx context.Context, ix promtsdb.IndexReader, after storage.SeriesRef, f func(ref storage.SeriesRef, hash uint64)) error {
	name, value := index.AllPostingsKey()
	all, err := ix.Postings(ctx, name, value)
	if err != nil {
		return fmt.Errorf("look at the head: %w", err)
	}
	builder := labels.NewScratchBuilder(0)
	for n, more := 0, all.Seek(after+1); more; n, more = n+1, all.Next() {
		if n%seriesPerCheck == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		if ix.Series(all.At(), &builder, nil) == nil { // else it was removed meanwhile
			f(all.At(), builder.Labels().Hash())
		}
	}
	return all.Err()
}

// diskUse is the size of a tenant's directory when it was last measured.
type diskUse struct {
	last atomic.Pointer[directoryUse] // with the archive; nil: it was not measured yet

	mu sync.Mutex // held while the directory is measured
	// The archive is measured again only when it has changed: there may be hundreds of blocks.
	archiveChanged time.Time
	archived       directoryUse
}

// directoryUse is the size of a directory.
type directoryUse struct {
	bytes int64 // of all files
	BlockUse
}

// BlockUse counts finished blocks on this disk.
type BlockUse struct {
	Blocks, Bytes int64
	// Uploaded are those of them that are also in the bucket.
	Uploaded, UploadedBytes int64
}

func (u *BlockUse) add(o BlockUse) {
	u.Blocks += o.Blocks
	u.Bytes += o.Bytes
	u.Uploaded += o.Uploaded
	u.UploadedBytes += o.UploadedBytes
}

func (u *BlockUse) addBlock(bytes int64, uploaded bool) {
	u.add(BlockUse{Blocks: 1, Bytes: bytes})
	if uploaded {
		u.add(BlockUse{Uploaded: 1, UploadedBytes: bytes})
	}
}

// Blocks sums up the blocks of all tenants, as they were last measured.
func (u Usage) Blocks() (sum BlockUse) {
	for _, t := range u.d.all() {
		if last := t.disk.last.Load(); last != nil {
			sum.add(last.BlockUse)
		}
	}
	return sum
}

// MeasureDisk measures the directory of a key. The DB does so for all of them in the
// background.
func (u Usage) MeasureDisk(key Key) {
	if t, err := u.d.findAny(key); err == nil {
		t.measureDisk()
	}
}

func (t *tenant) measureDisk() {
	u := &t.disk
	u.mu.Lock()
	defer u.mu.Unlock()
	now := t.measureBlocks(t.dir, ulid.ParseStrict)
	changed := time.Time{}
	if info, err := os.Stat(t.archive.dir); err == nil {
		changed = info.ModTime()
	}
	// Blocks that are uploaded after they were archived change nothing in the archive.
	if !changed.Equal(u.archiveChanged) || t.d.cfg.Ship && u.archived.Uploaded != u.archived.Blocks {
		u.archiveChanged = changed
		u.archived = t.measureBlocks(t.archive.dir, archivedID)
	}
	now.bytes += u.archived.bytes
	now.add(u.archived.BlockUse)
	u.last.Store(&now)
}

// measureBlocks sums up the files below a directory, without its archive, and those of its
// blocks. parse reads the names of blocks.
func (t *tenant) measureBlocks(dir string, parse func(name string) (ulid.ULID, error)) (u directoryUse) {
	entries, _ := os.ReadDir(dir) // a missing directory has no bytes
	for _, entry := range entries {
		if entry.Name() == ArchiveName {
			continue
		}
		n := bytesBelow(filepath.Join(dir, entry.Name()))
		u.bytes += n
		id, err := parse(entry.Name())
		if err != nil {
			continue
		}
		u.addBlock(n, t.d.cfg.uploaded(t.key, id))
	}
	return u
}

func (c *Config) uploaded(key Key, id ulid.ULID) bool {
	return c.Ship && c.Uploaded != nil && c.Uploaded(key.Tenant, key.Incarnation, id)
}

// bytesBelow sums up the files in a directory. Those that are removed meanwhile do not count.
func bytesBelow(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil //nolint:nilerr // it was removed meanwhile
		}
		if info, err := entry.Info(); err == nil {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}

const (
	// measureEvery is how often the directories are measured, unless that takes long.
	measureEvery = 15 * time.Second
	// measureRest is how many times as long as a measurement the pause after it is.
	measureRest = 200
	// longestMeasureRest is the longest pause, because people look at the sizes.
	longestMeasureRest = 10 * time.Minute
)

// measureDisks measures the directories of all tenants, again and again, with little of the
// processor's time.
func (u Usage) measureDisks(ctx context.Context) {
	for {
		began := time.Now()
		var throttle pace.Throttle
		for _, t := range u.d.all() {
			if ctx.Err() != nil {
				return
			}
			throttle.Wait()
			t.measureDisk()
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(max(measurePause(time.Since(began)), 10*u.d.cfg.MinInterval)):
		}
	}
}

// measurePause is how long the directories are left alone after a measurement.
func measurePause(took time.Duration) time.Duration {
	return min(max(measureEvery, measureRest*took), longestMeasureRest)
}

// Size gives the active series of a key in some slots of the ring (nil: none), and the
// bytes of its directory.
func (u Usage) Size(key Key, part *SlotSet) (series, bytes int64) {
	t, err := u.d.findAny(key)
	if err != nil {
		return 0, 0
	}
	if part != nil {
		t.ifOpen(func(e *engine) { series = e.counter.countOnce(part) })
	}
	return series, bytesBelow(t.dir)
}

// openTenants is the number of tenants whose TSDB is open.
func (u Usage) openTenants() (n int) {
	for _, t := range u.d.all() {
		t.ifOpen(func(*engine) { n++ })
	}
	return n
}
