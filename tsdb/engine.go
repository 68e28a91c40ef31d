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

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/wlog"
	"github.com/prometheus/prometheus/util/compression"

	"github.com/muster-metrics/muster/tsdb/catalog"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// An engine is one opening of a tenant's Prometheus TSDB.
type engine struct {
	key     Key
	dir     string
	db      *promtsdb.DB
	cfg     *Config
	events  *logEvents
	opening uint64  // random; series references are valid in one opening only
	offset  float64 // in [0, 1): differs between tenants and between replicas of one
	giveUp  func(cause error)
	loss    loss
	owner   atomic.Pointer[tenant] // nil while the engine is being opened

	users int // guarded by the tenant's mu

	settings atomic.Pointer[Settings]
	counter  *seriesCounter // of the head's series
	// creations are those of the series in the head.
	creations creations

	// writing is held by the one who appends: appenders see committed samples only, and of
	// two that append to a series at once one loses samples without an error. It is a
	// channel, so that a waiting caller can give up. It guards the fields up to readers.
	writing     chan struct{}
	ooo         outOfOrder
	late        *lateCounter
	refs        refTable
	exemplars   exemplarRing
	catalog     *catalog.Catalog
	torn        bool // a write to a log failed: no more samples are appended
	newSeries   int  // how many series the last share created
	zeroSamples int  // how many samples of 0 it had

	reads   *openReads
	readers sync.RWMutex // held while moved series are dropped, and by those who open a querier

	// cutting is held by the one who cuts, and guards the fields below it.
	cutting  sync.Mutex
	cutRetry time.Time // after a failure, when to cut again
	boundary int64     // the newest window that was due at the last check
	endTurn  func()    // gives the turn to write blocks to the next engine; nil: there was none

	archive   *archive // older blocks, which the TSDB does not know
	archiving bool     // the next reload archives blocks

	syncing  sync.Mutex     // guards synced
	synced   map[string]int // see syncLogs
	unsynced atomic.Bool    // written to since the last sync
	unmapped atomic.Bool    // written to since full chunks were last mapped
}

// blockSegment is the size of a block's chunk files, in bytes. The TSDB allocates a file
// completely before it writes a block, so with the default of 512 MiB a nearly full disk
// could not be cut.
const blockSegment = 64 << 20

const never = 100 * 365 * 24 * time.Hour

// engineOptions configure a TSDB for many tenants on one node. Everything that it would do
// by itself is off: this package cuts, deletes and maps on its own schedule.
func engineOptions(cfg *Config) *promtsdb.Options {
	o := promtsdb.DefaultOptions()
	o.StripeSize = 512                     // 0.36 MiB an empty tenant instead of 4.2
	o.HeadChunksWriteBufferSize = 64 << 10 // allocated at the first full chunk; 4 MiB by default
	o.HeadChunksWriteQueueSize = 0
	o.WALCompression = compression.Snappy
	o.WALReplayConcurrency = 1 // per tenant, and several tenants are opened at once
	o.IsolationDisabled = true // chunk queriers ignore it, and appends pay for it
	o.NoLockfile = true        // the data directory has one lock
	o.MinBlockDuration = cfg.BlockDuration.Milliseconds()
	o.MaxBlockDuration = o.MinBlockDuration
	o.RetentionDuration = 0
	o.EnableOverlappingCompaction = false // merged blocks would race with the shipper
	o.MaxBlockChunkSegmentSize = cmp.Or(cfg.ChunkFileBytes, blockSegment)
	o.EnableExemplarStorage = true         // in a ring that grows, see exemplarRing
	o.FloatChunkEncoding = chunkenc.EncXOR // the only float encoding that Thanos reads
	// At this interval the TSDB would also write full chunks, in a goroutine that panics if
	// the disk is full. mapAll does that instead, and checks the disk first.
	o.BlockReloadInterval = never
	return o
}

// openEngine opens or creates the TSDB in dir, and replays its logs. closed says that the last
// engine was closed in order.
func openEngine(cfg *Config, dir string, s Settings, old *archive, closed bool) (*engine, error) {
	e := &engine{
		key: s.Key, dir: dir, cfg: cfg, events: &logEvents{}, archive: old,
		opening: rand.Uint64(), offset: offsetOf(cfg.Store, s.Key), writing: make(chan struct{}, 1), loss: loss{done: make(chan struct{})}, reads: newOpenReads(),
		boundary: math.MinInt64, synced: map[string]int{}, refs: newRefTable(),
	}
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
	if exists(filepath.Join(dir, wblName)) { // else there was never a late sample
		if err := dropOldChunks(dir, closed, size > 0); err != nil {
			return nil, err
		}
	}
	e.exemplars = readRing(dir, s, cfg.Log)
	if e.catalog, err = catalog.Open(dir, cfg.Now, cfg.Log.With("tenant", s.Tenant)); err != nil {
		return nil, err
	}
	if err := e.openDB(size > 0); err != nil {
		return nil, err
	}
	if err := e.exemplars.shrink(e); err != nil {
		return nil, errors.Join(err, e.close())
	}
	e.markCreations()
	e.recallFetched()
	return e, nil
}

func (e *engine) openDB(windowed bool) error {
	o := engineOptions(e.cfg)
	o.NewCompactorFunc = e.newCompactor
	o.BlocksToDelete = e.blocksWritten
	o.BlockChunkQuerierFunc = e.reads.openPart
	o.PostingsDecoderFactory = keepRaw
	e.reads.openBlock = openBlockOf(e)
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
		e.counter.close()
		return fmt.Errorf("open engine: %w", err)
	}
	db.DisableCompactions()
	e.db = db
	e.ooo.open.Store(windowed)
	return e.keepLate()
}

// keepLate makes an empty head remember up to when its log was truncated. The first sample would
// otherwise set the head's oldest time, however late it is, and the next cut would make the TSDB
// (v0.316.0) take samples in order that the next start ignores. A block from the head prevents that,
// but there may be none: it is damaged, or the head had nothing to write.
func (e *engine) keepLate() error {
	head := e.db.Head()
	if head.MinTime() != math.MaxInt64 {
		return nil
	}
	at, ok, err := wlog.ReadMinValidTime(filepath.Join(e.dir, walName))
	if err != nil || !ok {
		return nil //nolint:nilerr // the TSDB ignores nothing then
	}
	if err := head.Truncate(at); err != nil {
		return errors.Join(fmt.Errorf("open engine: %w", err), e.close())
	}
	return nil
}

// close flushes and closes the TSDB. Nobody may use the engine any more, because its files
// are unmapped.
func (e *engine) close() (err error) {
	defer e.counter.close()
	defer func() {
		if err != nil { // some chunks are in no file
			err = errors.Join(err, durable.RemoveDir(filepath.Join(e.dir, chunksName)))
		}
	}()
	// Closing writes full chunks, and panics if the disk is full. Their samples are in the
	// log.
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("close engine: %v", p)
		}
	}()
	if err := e.db.Close(); err != nil {
		return fmt.Errorf("close engine: %w", err)
	}
	return nil
}

// repairedFrom is the time from which a repaired log may lack samples. What followed the
// damaged record is lost, and the time of the record is unknown.
func (e *engine) repairedFrom(lastSync int64) int64 {
	from := max(0, e.blocksEnd())
	if head := e.db.Head().MaxTime(); head != math.MinInt64 {
		from = max(from, head)
	}
	return min(from, lastSync)
}
