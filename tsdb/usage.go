package tsdb

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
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
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// Usage reports the series, memory and disk space that tenants use in this store.
type Usage struct{ d *DB }

// Usage returns the accessor for usage reports.
func (d *DB) Usage() Usage { return Usage{d} }

// NewestSample returns the newest timestamp in the heads of the open tenants, or 0.
func (u Usage) NewestSample() (newest int64) {
	for _, key := range u.d.Keys() {
		u.d.ifOpen(key, func(e *engine) { newest = max(newest, e.db.Head().MaxTime()) })
	}
	return newest
}

// A Part selects the series of a tenant that this store reports on, so that each series is counted
// by exactly one store.
type Part struct {
	// Slots is the set of slots whose series are counted. Nil selects no series.
	Slots *SlotSet
	// Arrived holds, for each slot, a time in Unix milliseconds. Series created until then do not
	// count as new, because their slot had just moved to this node. It is nil if no slot has moved
	// here recently.
	Arrived []int64
	// TenantArrived is like Arrived, but applies to all slots: series created up to this time, in Unix
	// milliseconds, do not count as new. It is set if the tenant has moved to another ring.
	TenantArrived int64
}

func (p Part) arrived(key uint64) int64 {
	if p.Arrived == nil {
		return p.TenantArrived
	}
	return max(p.TenantArrived, p.Arrived[key&uint64(len(p.Arrived)-1)])
}

// TenantUse is a tenant's resource usage on this node.
type TenantUse struct {
	// Series is the number of head series in the slots that this store reports on. NewSeries is how
	// many of them were created within newSeriesAge.
	Series, NewSeries int64
	// MemoryBytes is the estimated memory usage.
	MemoryBytes int64
	// DiskBytes is the size of the tenant's directory when it was last measured (see MeasureDisk).
	DiskBytes int64
}

const (
	// seriesBytes is the memory used by an active series, including its labels, index entries,
	// newest samples and garbage collection overhead. It was measured with 10 labels per series, as
	// described in docs/performance.md.
	seriesBytes = 1500
	// openBytes is the memory used by an open TSDB without series.
	openBytes = 360 << 10
)

// Tenant returns a tenant's resource usage, which is zero if the tenant is not served.
func (u Usage) Tenant(ctx context.Context, key Key, part Part) (use TenantUse, err error) {
	t, err := u.d.findAny(key)
	if err != nil {
		return use, nil // the tenant was deleted concurrently
	}
	if disk := t.disk.last.Load(); disk != nil {
		use.DiskBytes = disk.bytes
	}
	e := t.peek()
	if e == nil {
		return use, nil
	}
	defer t.release(e)
	use.MemoryBytes = openBytes + max(seriesBytes*int64(e.db.Head().NumSeries()), e.size().Bytes)
	if part.Slots == nil {
		return use, nil
	}
	use.Series = e.counter.countOnce(part.Slots)
	ix, err := e.db.Head().Index()
	if err != nil {
		return use, err
	}
	defer ix.Close()
	// The cost of this scan depends only on the number of new series in the head.
	since := e.creations.recent(e.cfg.Now())
	err = walkHead(ctx, ix, since.ref, func(ref storage.SeriesRef, hash uint64) {
		if key := e.counter.keyOf(hash); e.counter.counts(ref, key, part.Slots) && since.isNew(ref, part.arrived(key)) {
			use.NewSeries++
		}
	})
	return use, err
}

// Cardinality analyzes the tenant's head series in the slots that the given Part selects. Each list
// in the result has at most limit entries, or twice as many for labels. The result is nil if the
// tenant is not open. A million series take one second of CPU time, and the scan pauses half of the
// time to leave CPU for writes.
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
	ended, err := e.endedSeries(ctx, e.cfg.Deletions(e.key))
	if err != nil {
		return nil, err
	}
	head := e.db.Head()
	ix, err := head.Index()
	if err != nil {
		return nil, err
	}
	defer ix.Close()
	since := e.creations.recent(e.cfg.Now())
	counted := census.New(labelIndex(head), limit)
	builder := labels.NewScratchBuilder(0)
	var metas []chunks.Meta
	var throttle pace.Throttle
	err = walkHead(ctx, ix, 0, func(ref storage.SeriesRef, hash uint64) {
		throttle.Wait()
		if key := e.counter.keyOf(hash); !ended[hash] && e.counter.counts(ref, key, part.Slots) && ix.Series(ref, &builder, &metas) == nil {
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

// seriesPerCheck is the number of series scanned between two checks for context cancellation.
const seriesPerCheck = 1 << 12

// walkHead calls f with the reference and label hash of each head series whose reference is greater
// than the given one.
func walkHead(ctx context.Context, ix promtsdb.IndexReader, after storage.SeriesRef, f func(ref storage.SeriesRef, hash uint64)) error {
	name, value := index.AllPostingsKey()
	all, err := ix.Postings(ctx, name, value)
	if err != nil {
		return fmt.Errorf("read head postings: %w", err)
	}
	builder := labels.NewScratchBuilder(0)
	for n, more := 0, all.Seek(after+1); more; n, more = n+1, all.Next() {
		if n%seriesPerCheck == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		if ix.Series(all.At(), &builder, nil) == nil { // an error means that the series was removed concurrently
			f(all.At(), builder.Labels().Hash())
		}
	}
	return all.Err()
}

// diskUse caches the last measured size of a tenant's directory.
type diskUse struct {
	last atomic.Pointer[directoryUse] // last measured size, including archived blocks; nil before the first measurement

	mu sync.Mutex // held while the directory is being measured
	// The archive may have hundreds of blocks, so it is measured again only when it has changed.
	archiveChanged time.Time
	archived       directoryUse
}

// directoryUse is the size of a directory.
type directoryUse struct {
	bytes int64 // total size of all files
	// temporary is the part of the size in blocks that are being written or removed.
	temporary int64
	BlockUse
}

// BlockUse holds the number and total size of finished blocks on local disk.
type BlockUse struct {
	Blocks, Bytes int64
	// Uploaded and UploadedBytes count the local blocks that are also in the bucket.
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

// Blocks returns the block totals of all tenants, as of their last measurement.
func (u Usage) Blocks() (sum BlockUse) {
	for _, t := range u.d.all() {
		if last := t.disk.last.Load(); last != nil {
			sum.add(last.BlockUse)
		}
	}
	return sum
}

// MeasureDisk measures the size of a tenant's directory now. The DB also measures all tenants
// periodically in the background.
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
	// Uploading an archived block does not change the archive's modification time, so keep
	// measuring until all blocks are uploaded.
	if !changed.Equal(u.archiveChanged) || (t.d.cfg.Bucket != nil && u.archived.Uploaded != u.archived.Blocks) {
		u.archiveChanged = changed
		u.archived = t.measureBlocks(t.archive.dir, archivedID)
	}
	now.bytes += u.archived.bytes
	now.temporary += u.archived.temporary
	now.add(u.archived.BlockUse)
	u.last.Store(&now)
}

// archiveShrank makes the next measurement include the archive, whose modification time may be too
// coarse to show that blocks were removed.
func (u *diskUse) archiveShrank() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.archiveChanged = time.Time{}
}

// measureBlocks returns the total size of the files under dir, excluding the archive, and the
// totals of its blocks. The parse function extracts the ULID from a block's directory name.
func (t *tenant) measureBlocks(dir string, parse func(name string) (ulid.ULID, error)) (u directoryUse) {
	entries, _ := os.ReadDir(dir) // a missing directory counts as empty
	for _, entry := range entries {
		if entry.Name() == ArchiveName {
			continue
		}
		n := bytesBelow(filepath.Join(dir, entry.Name()))
		u.bytes += n
		if strings.Contains(entry.Name(), ".tmp") || strings.HasSuffix(entry.Name(), durable.RemovedSuffix) {
			u.temporary += n
		}
		id, err := parse(entry.Name())
		if err != nil {
			continue
		}
		u.addBlock(n, t.d.cfg.uploaded(t.key, id))
	}
	return u
}

// bytesBelow returns the total size of the files under dir. Files that are removed concurrently are
// skipped.
func bytesBelow(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil //nolint:nilerr // the entry was removed concurrently
		}
		if info, err := entry.Info(); err == nil {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}

const (
	// measureEvery is the minimum pause between two measurements of the tenant directories.
	measureEvery = 15 * time.Second
	// measurePauseFactor is the ratio of the pause after a measurement to the duration of the measurement.
	measurePauseFactor = 200
	// maxMeasurePause caps the pause between measurements, so that the sizes shown to operators
	// stay reasonably fresh.
	maxMeasurePause = 10 * time.Minute
)

// measureDisks repeatedly measures the directories of all tenants, throttled to use little CPU
// time.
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

// measurePause returns the pause that follows a measurement of the given duration.
func measurePause(took time.Duration) time.Duration {
	return min(max(measureEvery, measurePauseFactor*took), maxMeasurePause)
}

// Size returns the number of the tenant's active series in the given slots (0 if part is nil), and
// the size of its directory in bytes.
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

// openTenants returns the number of tenants whose TSDB is open.
func (u Usage) openTenants() (n int) {
	for _, t := range u.d.all() {
		t.ifOpen(func(*engine) { n++ })
	}
	return n
}
