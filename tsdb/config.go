package tsdb

import (
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
	"github.com/muster-metrics/muster/tsdb/throttle"
)

// Config configures a DB. Only Dir is required.
type Config struct {
	// Dir contains one directory per tenant incarnation, and the DB's own state files.
	Dir string
	// ManifestDir contains the manifests, which are used to detect missing files in Dir. It should
	// be outside Dir, so that it survives the deletion of Dir. Default: .manifests in Dir.
	ManifestDir string
	// Store identifies this node's store. It staggers head compaction across the replicas of a
	// tenant.
	Store string
	// BlockDuration is the length of the time range that a block covers. Default 2h.
	BlockDuration time.Duration
	// Bucket is nil if blocks are not uploaded. The retention alone then decides when they are deleted.
	Bucket Bucket
	// MaxOOOLogBytes is the size of a tenant's write-behind log (WBL) above which the out-of-order
	// head is compacted early. After an outage, many out-of-order samples arrive within minutes and
	// would otherwise stay in memory until the next scheduled compaction. Default 1 GiB.
	MaxOOOLogBytes int64
	// MayMerge reports whether Run may merge archived blocks. If it is nil, Run merges none.
	MayMerge func() bool
	Merges   MergeSchedule
	// MayPack reports whether old blocks may be packed, which releases before cluster version 11 cannot read. It may be nil.
	MayPack func() bool
	// MayJournal reports whether appends may become durable through the journal, which releases before
	// cluster version 11 do not replay. Otherwise, or if it is nil, each tenant fsyncs its own logs.
	MayJournal func() bool
	// SyncEvery is the interval at which modified WAL and WBL files are fsynced. Default 10s.
	SyncEvery time.Duration
	// MinInterval is a lower bound for the intervals of all periodic jobs. Simulations set it to
	// save CPU time.
	MinInterval time.Duration
	// ChunkFileBytes is the size of a block's chunk files. Simulations lower it because an
	// in-memory file system zero-fills each preallocated file. Default 64 MiB.
	ChunkFileBytes int64
	// MinFree is the free disk space, in bytes, below which appends fail. The TSDB panics if it
	// cannot write a full chunk, so space is reserved for chunks, blocks and checkpoints. Default
	// 256 MiB; a negative value reserves nothing.
	MinFree int64
	// MaxBytes limits the total size of the tenants' directories; see Space. 0 means no limit.
	MaxBytes int64
	// TemporaryBytes returns the size of the temporary files of queries on the same disk. It may be nil.
	TemporaryBytes func() int64
	// RewriteDir has the temporary files of rewrites in the bucket, on the same disk. It may be "".
	RewriteDir string
	// Unannounced reports whether a tenant may lack samples that were dropped for disk space, although
	// readers do not know of that drop. Its Status is then not Replayed. It may be nil.
	Unannounced func(Key) bool
	// Now returns the current time. Default time.Now.
	Now func() time.Time
	// DeletionTime returns the current time for retention purposes. Nothing expires while it
	// returns the zero time. Default: Now.
	DeletionTime func() time.Time
	// Quota returns a tenant's series limit. It is called for each share that has new series, so it
	// must be fast. If Quota is nil, there is no limit.
	Quota func(Key) Quota
	// MemoryBudget is the node's memory budget in bytes, or 0 if it has none.
	MemoryBudget int64
	// Throttle limits the growth of heads. It may be nil.
	Throttle *throttle.Governor
	// SeriesBytes returns a size that is added to the estimate for each series of a tenant, so that simulations
	// can fill the memory with few series. It may be nil.
	SeriesBytes func(tenant string) int64
	// Deletions returns a tenant's deleted series. It is called for each read and write. If it is nil, there are none.
	Deletions func(Key) deleted.Set
	// SlotKey returns a tenant's function that maps the xxhash64 of a series' canonical labels to
	// its ring key. The lowest bits of the key are the slot. By default the key is the hash itself.
	SlotKey func(tenant string) func(hash uint64) uint64
	// BootID changes each time the machine boots. Default: the kernel's boot ID.
	BootID string
	// Fsync replaces the fsync of WAL and WBL segments and of the journal, so that tests can simulate power
	// cuts and disk errors. It is also called for the head's files that a closing TSDB has fsynced itself.
	Fsync func(path string) error
	// Blocks opens old blocks for queries. The caller that provides the cache closes it after all
	// its users. By default the DB creates its own cache.
	Blocks *BlockCache
	// Limits holds the resource limits of this process. By default they are read from the operating
	// system.
	Limits *oslimit.Limits
	disk   *disk
	Log    *slog.Logger
	Reg    prometheus.Registerer

	series *atomic.Int64 // number of head series across all tenants
	late   *atomic.Int64 // number of out-of-order samples appended across all tenants
	// blockTurn is a semaphore that lets only one engine write blocks at a time (see
	// engine.compact).
	blockTurn    chan struct{}
	maxReadWait  time.Duration // how long a compaction waits for readers; defaults to the constant maxReadWait
	journalBytes int64         // replaces the journal's size limit in tests
	// headRead is a test hook. The check of whether refused samples are already stored calls it
	// after reading the head and before reading the blocks.
	headRead func()
	// savingManifest is a test hook that is called before and after a manifest is written.
	savingManifest func()
	// syncArchive is durable.Sync, except in tests.
	syncArchive func(dir string) error
	// rewriting is a test hook that is called between the steps of an erasure or a merge.
	rewriting func()
}

// Settings holds one tenant's storage settings, which come from the control state.
type Settings struct {
	Key
	// Retention is how long a block stays on local disk, measured from its maximum time. A block
	// that has not been uploaded stays longer. Zero keeps blocks forever.
	Retention time.Duration
	// RetentionIfFull is a shorter retention that applies only while the disk is full. Zero
	// disables it.
	RetentionIfFull time.Duration
	// ZeroSamples enables appending a zero sample at each start timestamp. Such a sample does not
	// conflict with a different value that arrives later for the same timestamp.
	ZeroSamples bool
	// Fsync makes appends wait until their samples are durable.
	Fsync bool
	// Exemplars is how many of the tenant's newest exemplars this node keeps. Zero means about one
	// million.
	Exemplars int64
	// Deleted is true for a deleted tenant that can still be restored. Its samples are kept and
	// compacted, but reads and writes are refused.
	Deleted bool
	// Restored lets the tenant replace a later incarnation, whose creation a cluster recovery has lost.
	Restored bool
}

func (c Config) withDefaults() Config {
	if c.ManifestDir == "" {
		c.ManifestDir = filepath.Join(c.Dir, ".manifests")
	}
	if c.BlockDuration <= 0 {
		c.BlockDuration = 2 * time.Hour
	}
	if c.MaxOOOLogBytes <= 0 {
		c.MaxOOOLogBytes = 1 << 30
	}
	if c.SyncEvery <= 0 {
		c.SyncEvery = 10 * time.Second
	}
	if c.MinFree == 0 {
		c.MinFree = durable.MinFree
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.DeletionTime == nil {
		c.DeletionTime = c.Now
	}
	if c.Deletions == nil {
		c.Deletions = func(Key) deleted.Set { return nil }
	}
	if c.Quota == nil {
		c.Quota = func(Key) Quota { return Quota{} }
	}
	c.Merges = c.Merges.withDefaults()
	c.disk = &disk{dir: c.Dir}
	if c.Limits == nil {
		c.Limits = oslimit.New()
	}
	if c.Blocks == nil {
		c.Blocks = NewBlockCache(c.Limits)
	}
	if c.syncArchive == nil {
		c.syncArchive = durable.Sync
	}
	if c.maxReadWait == 0 {
		c.maxReadWait = maxReadWait
	}
	if c.BootID == "" {
		c.BootID = kernelBootID()
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}
