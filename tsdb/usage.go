package tsdb

import (
	"context"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/pace"
)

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

// TenantUse says what a key uses; nothing if it is not served.
func (d *DB) TenantUse(ctx context.Context, key Key, part Part) (u TenantUse, err error) {
	t, err := d.findAny(key)
	if err != nil {
		return u, nil // it was deleted meanwhile
	}
	if disk := t.disk.last.Load(); disk != nil {
		u.DiskBytes = disk.bytes
	}
	e := t.peek()
	if e == nil {
		return u, nil
	}
	defer t.release(e)
	u.MemoryBytes = openBytes + seriesBytes*int64(e.db.Head().NumSeries())
	if part.Slots == nil {
		return u, nil
	}
	e.counter.mu.Lock()
	u.Series = e.counter.scan(part.Slots)
	e.counter.mu.Unlock()
	u.NewSeries, err = e.countNew(ctx, part)
	return u, err
}

// countNew counts the new series of a part. The time that it takes depends only on how many
// new series the head has.
func (e *engine) countNew(ctx context.Context, part Part) (n int64, err error) {
	since := e.creations.since(e.cfg.Now().Add(-newSeriesAge).UnixMilli())
	ix, err := e.db.Head().Index()
	if err != nil {
		return 0, err
	}
	defer ix.Close()
	name, value := index.AllPostingsKey()
	all, err := ix.Postings(ctx, name, value)
	if err != nil {
		return 0, err
	}
	builder := labels.NewScratchBuilder(0)
	checked := 0
	for more := all.Seek(since.ref + 1); more; more = all.Next() {
		if checked++; checked%seriesPerCheck == 0 && ctx.Err() != nil {
			return 0, ctx.Err()
		}
		if ix.Series(all.At(), &builder, nil) != nil {
			continue // removed meanwhile
		}
		key := e.counter.keyOf(builder.Labels().Hash())
		if part.Slots.has(key) && since.isNew(all.At(), part.arrived(key)) && !e.counter.isUncounted(all.At()) {
			n++
		}
	}
	return n, all.Err()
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

// BlockUse sums up the blocks of all tenants, as they were last measured.
func (d *DB) BlockUse() (sum BlockUse) {
	d.mu.RLock()
	tenants := slices.Collect(maps.Values(d.tenants))
	d.mu.RUnlock()
	for _, t := range tenants {
		if u := t.disk.last.Load(); u != nil {
			sum.add(u.BlockUse)
		}
	}
	return sum
}

// MeasureDisk measures the directory of a key. The DB does so for all of them in the
// background.
func (d *DB) MeasureDisk(key Key) {
	if t, err := d.findAny(key); err == nil {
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
		u.add(BlockUse{Blocks: 1, Bytes: n})
		if t.d.cfg.uploaded(t.key, id) {
			u.add(BlockUse{Uploaded: 1, UploadedBytes: n})
		}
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
func (d *DB) measureDisks(ctx context.Context) {
	for {
		began := time.Now()
		var throttle pace.Throttle
		for _, t := range d.all() {
			if ctx.Err() != nil {
				return
			}
			throttle.Wait()
			t.measureDisk()
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(measurePause(time.Since(began))):
		}
	}
}

// measurePause is how long the directories are left alone after a measurement.
func measurePause(took time.Duration) time.Duration {
	return min(max(measureEvery, measureRest*took), longestMeasureRest)
}

// Size gives the active series of a key in some slots of the ring (nil: none), and the
// bytes of its directory.
func (d *DB) Size(key Key, part *SlotSet) (series, bytes int64) {
	t, err := d.findAny(key)
	if err != nil {
		return 0, 0
	}
	if e := t.peek(); e != nil {
		if part != nil {
			e.counter.mu.Lock()
			series = e.counter.scan(part)
			e.counter.mu.Unlock()
		}
		t.release(e)
	}
	return series, bytesBelow(t.dir)
}
