package tsdb

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/wlog"
	"github.com/prometheus/prometheus/util/compression"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/journal"
	"github.com/muster-metrics/muster/tsdb/metricmeta"
	"github.com/muster-metrics/muster/tsdb/torn"
)

// An engine is one instance of a tenant's Prometheus TSDB, from open to close.
type engine struct {
	key     Key
	dir     string
	db      *promtsdb.DB
	cfg     *Config
	events  *logEvents
	opening uint64  // random instance ID; series references are valid only within one instance
	offset  float64 // staggers compactions across tenants and replicas; in [0, 1)
	giveUp  func(cause error)
	loss    loss
	owner   atomic.Pointer[tenant] // tenant that owns this TSDB; nil while the TSDB is being opened

	users  int          // reference count; guarded by tenant.mu
	queued atomic.Int32 // number of users that wait for the write lock

	settings atomic.Pointer[Settings]
	counter  *seriesCounter // counts the head series
	// creations tracks the creation times of the head series.
	creations creations
	commits   *commitLog

	// writing is the lock that serializes appends. Appenders see only committed
	// samples, so concurrent appends to one series can silently lose samples. The lock is a channel
	// so that a waiting caller can time out. It guards the fields from ooo to zeroSamples.
	writing     chan struct{}
	ooo         outOfOrder
	late        *lateCounter
	growth      growth
	refs        refTable
	stripes     int // size of the series index
	exemplars   exemplarRing
	catalog     *metricmeta.Catalog
	torn        bool // set after a failed WAL write; further appends are refused
	newSeries   int  // number of series that the last share created
	zeroSamples int  // number of start-timestamp zero samples that the last share added

	reads      *openReads
	queryPause atomic.Pointer[chan struct{}] // closed when the last pause of new queries ends; see compactSelected

	// cutting is held during head compaction, and guards the fields below.
	cutting  sync.Mutex
	cutRetry time.Time // earliest time to retry a failed compaction
	// relieved holds when Relief last compacted each head. Only Relief uses it.
	relieved struct{ inOrder, outOfOrder time.Time }
	urgent   atomic.Bool // whether the running compaction frees memory, and so does not pause
	boundary int64       // number of the newest block time range that was due for compaction at the last check
	endTurn  func()      // releases the node-wide semaphore for writing blocks; nil before the first compaction

	deletedEvictions deletedEvictions
	blockWritten     atomic.Bool // whether the TSDB has written a block, and has not started another

	archive   *archive // older blocks, which are hidden from the TSDB
	archiving bool     // whether the next block reload archives old blocks
	// released is a block that may be archived even if it is the newest; see Erasure.releaseBlock.
	released atomic.Pointer[ulid.ULID]

	source   *journal.Source // the journal's progress in the WAL and WBL
	logs     logSyncer       // fsyncs the WAL and WBL, and guards the synced map
	synced   map[string]int  // progress of fsyncing the WAL and WBL segments (see syncLogs)
	unsynced atomic.Bool     // whether samples were appended since the last fsync
	unmapped atomic.Bool     // whether samples were appended since full chunks were last m-mapped
}

// blockSegment is the size of a block's chunk files, in bytes. The TSDB preallocates each file, so
// with its default of 512 MiB, head compaction would fail on a nearly full disk.
const blockSegment = 64 << 20

const never = 100 * 365 * 24 * time.Hour

// engineOptions returns TSDB options that suit many tenants on one node. The TSDB's background work
// is disabled: this package schedules compaction, deletion and m-mapping itself.
func engineOptions(cfg *Config) *promtsdb.Options {
	o := promtsdb.DefaultOptions()
	o.StripeSize = minStripes
	o.HeadChunksWriteBufferSize = 64 << 10 // this buffer is allocated with the first full chunk; the default is 4 MiB
	o.HeadChunksWriteQueueSize = 0
	o.WALCompression = compression.Snappy
	o.WALReplayConcurrency = 1 // several tenants already replay their WALs concurrently
	o.IsolationDisabled = true // isolation slows appends, and chunk queriers ignore it
	o.NoLockfile = true        // a single lock file covers the data directory
	o.MinBlockDuration = cfg.BlockDuration.Milliseconds()
	o.MaxBlockDuration = o.MinBlockDuration
	o.RetentionDuration = 0
	o.EnableOverlappingCompaction = false // merging overlapping blocks would race with their upload
	o.MaxBlockChunkSegmentSize = cmp.Or(cfg.ChunkFileBytes, blockSegment)
	o.EnableExemplarStorage = true         // the buffer grows on demand, see exemplarRing
	o.FloatChunkEncoding = chunkenc.EncXOR // the only float encoding that Thanos reads
	// At this interval the TSDB would also m-map full chunks, in a goroutine that panics if the
	// disk is full. mapAll does that instead, and checks the disk first.
	o.BlockReloadInterval = never
	return o
}

// openEngine opens or creates the TSDB in dir and replays its WAL and WBL. The closed argument is
// true if the TSDB was last closed cleanly.
func openEngine(cfg *Config, dir string, s Settings, old *archive, closed bool) (*engine, error) {
	e := &engine{
		key: s.Key, dir: dir, cfg: cfg, events: &logEvents{}, archive: old,
		opening: rand.Uint64(), offset: offsetOf(cfg.Store, s.Key), writing: make(chan struct{}, 1), loss: loss{done: make(chan struct{})}, reads: newOpenReads(),
		boundary: math.MinInt64, synced: map[string]int{}, refs: newRefTable(), commits: newCommitLog(),
	}
	e.events.beforeRepair = func(cause error) {
		e.events.damage = torn.Classify(cause)
		_ = torn.Repairing.Set(dir) // openRepaired reports a disk that refuses markers
	}
	e.giveUp = func(error) { e.release() } // until a tenant owns the engine
	e.logs.e, e.logs.turn = e, make(chan struct{}, 1)
	e.source = journal.NewSource(dir, engineLogs{e})
	e.settings.Store(&s)
	e.unsynced.Store(true)
	if err := durable.MakeDir(dir); err != nil {
		return nil, err
	}
	if err := cfg.archiveClosed(s.Key, dir, old); err != nil {
		return nil, err
	}
	size, err := oooLogSize(dir)
	if err != nil {
		return nil, err
	}
	if exists(filepath.Join(dir, wblName)) { // without a WBL, the tenant never had out-of-order samples
		if err := dropOldChunks(dir, closed, size > 0); err != nil {
			return nil, err
		}
	}
	e.exemplars = readRing(dir, s, cfg.Log)
	if e.catalog, err = metricmeta.Open(dir, cfg.Now, cfg.Log.With("tenant", s.Tenant)); err != nil {
		return nil, err
	}
	if err := e.openDB(size > 0); err != nil {
		return nil, err
	}
	if err := e.exemplars.shrink(e); err != nil {
		return nil, errors.Join(err, e.close())
	}
	e.growth.lateBytes.Store(size * heapPerWBLByte)
	e.commits.publishReplay(e.db.Head())
	e.markCreations()
	e.recallFetched()
	return e, nil
}

func (e *engine) openDB(windowed bool) error {
	o := engineOptions(e.cfg)
	e.stripes = firstStripes(e.dir)
	o.StripeSize = e.stripes
	o.NewCompactorFunc = e.newCompactor
	o.BlocksToDelete = e.blocksWritten
	o.BlockChunkQuerierFunc = e.reads.openPart
	o.PostingsDecoderFactory = keepRaw
	e.reads.openBlock = e.openBlock
	o.MaxExemplars = e.exemplars.size
	e.counter = newSeriesCounter(e.cfg, e.key.Tenant)
	o.SeriesLifecycleCallback = stoppedCounter{e.counter, e.loss.done}
	e.ooo.window = minOOOWindow
	if windowed {
		o.OutOfOrderTimeWindow = e.ooo.window
	}
	log := slog.New(logListener{next: e.cfg.Log.Handler(), events: e.events}).With("tenant", e.key.Tenant)
	e.late = &lateCounter{total: e.cfg.late}
	db, err := promtsdb.Open(e.dir, log, e.late, o, nil)
	if err != nil {
		e.release()
		return fmt.Errorf("open TSDB: %w", err)
	}
	db.DisableCompactions()
	e.db = db
	e.ooo.open.Store(windowed)
	return e.restoreMinValidTime()
}

// restoreMinValidTime restores the WAL's truncation time in an empty head. Otherwise the first sample would
// set the head's minimum time, however old the sample is, and after the next compaction the TSDB
// (v0.317.1) would accept in-order samples that the next replay ignores. A block compacted from the
// head prevents that, but the block may be damaged, or the head may have had nothing to write.
func (e *engine) restoreMinValidTime() error {
	head := e.db.Head()
	if head.MinTime() != math.MaxInt64 {
		return nil
	}
	at, ok, err := wlog.ReadMinValidTime(filepath.Join(e.dir, walName))
	if err != nil || !ok {
		return nil //nolint:nilerr // if the WAL records no truncation time, its replay skips no samples
	}
	if err := head.Truncate(at); err != nil {
		return errors.Join(fmt.Errorf("open TSDB: %w", err), e.close())
	}
	return nil
}

// release subtracts the head's series from the node's total, and ends the journalling. It may be called more than once.
func (e *engine) release() {
	e.source.Close()
	e.counter.close()
	e.growth.limits.Close(governedHead{e})
}

// close flushes and closes the TSDB. The engine must not be used afterwards, because its files are
// unmapped.
func (e *engine) close() (err error) {
	defer e.release()
	defer func() {
		if err != nil { // the head chunk files are incomplete
			err = errors.Join(err, durable.RemoveDir(filepath.Join(e.dir, chunksName)))
		}
	}()
	// Close writes full chunks and panics if the disk is full. Their samples are still in the WAL.
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("close TSDB: %v", p)
		}
	}()
	if err := e.db.Close(); err != nil {
		return fmt.Errorf("close TSDB: %w", err)
	}
	e.saveRefused()
	if hook := e.cfg.Fsync; hook != nil {
		for _, name := range logDirs {
			_, _ = syncSegments(filepath.Join(e.dir, name), 0, hook) // the TSDB has fsynced these files
		}
	}
	if !e.logs.failed.Load() && !e.events.unsynced.Load() {
		e.source.MarkSynced()
	}
	return nil
}

// repairedFrom returns the time from which a log that has lost its last record may be missing samples.
func (e *engine) repairedFrom(lastSync int64) int64 {
	from := max(0, e.blocksEnd())
	if head := e.db.Head().MaxTime(); head != math.MinInt64 {
		from = max(from, head)
	}
	return min(from, lastSync)
}
