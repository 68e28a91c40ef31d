package tsdb

import (
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// A Ledger knows which blocks the bucket has.
type Ledger interface {
	// Safe reports whether the bucket has the block's samples, so that the block may be
	// deleted here.
	Safe(tenant string, incarnation uint64, block ulid.ULID) bool
}

// Config of a DB. Only Dir is required.
type Config struct {
	// Dir has a directory for each key, and some files of the DB's own.
	Dir string
	// ManifestDir has the manifests, which reveal missing files in Dir. It should lie outside Dir, so
	// that it survives the deletion of Dir. Default: .manifests in Dir.
	ManifestDir string
	// Store differs between nodes, so that the replicas of a tenant are cut one after the other.
	Store string
	// BlockDuration is the width of a block's window. Default 2h.
	BlockDuration time.Duration
	// Ledger says which blocks may be deleted, if Ship is set.
	Ledger Ledger
	// Ship says that blocks are uploaded to a bucket. They are then deleted only when the
	// Ledger calls them safe; otherwise when their retention is over.
	Ship bool
	// Uploaded reports whether the bucket has a block, for TenantUse. The Ledger may call a
	// block safe later than that. Default: the Ledger's Safe.
	Uploaded func(tenant string, incarnation uint64, block ulid.ULID) bool
	// MaxOOOLogBytes is the size of a tenant's log of out-of-order samples above which these are
	// cut early. After an outage many of them arrive within minutes, and would stay in
	// memory until the time of their window. Default 1 GiB.
	MaxOOOLogBytes int64
	// Archive says whether finished blocks may be archived. Releases before cluster version
	// 3 do not find archived blocks, and a node may return to one until the cluster has
	// that version. Nil: they may.
	Archive func() bool
	// SyncEvery is how often logs that have changed are synced. Default 10s.
	SyncEvery time.Duration
	// MinInterval lengthens the intervals of all periodic jobs, to save CPU time in simulations.
	MinInterval time.Duration
	// ChunkFileBytes is the size of a block's chunk files. Simulations lower it, because a file
	// system in memory fills each file with zeros first. Default 64 MiB.
	ChunkFileBytes int64
	// MinFree is the free disk space, in bytes, below which appends fail. The TSDB panics
	// if it cannot write a full chunk, so some space is left for chunks, blocks and
	// checkpoints. Default 256 MiB; negative: none.
	MinFree int64
	// Now is the clock. Default time.Now.
	Now func() time.Time
	// DeletionTime is the clock of the retention. While it returns the zero time, nothing
	// expires. Default: Now.
	DeletionTime func() time.Time
	// Quota gives the limit of a tenant's series. It is called for each share with new
	// series, so it must be fast. Nil: there is no limit.
	Quota func(Key) Quota
	// SlotKey makes the function that gives the ring key of a tenant's series from the
	// xxhash64 of its canonical labels. The lowest bits of the key are the slot. Default:
	// the hash itself.
	SlotKey func(tenant string) func(hash uint64) uint64
	// BootID differs between two boots of the machine. Default: the kernel has one.
	BootID string
	// Blocks opens old blocks that are read. Its owner closes it after all of its users.
	// Default: a cache of the DB's own.
	Blocks *BlockCache
	// Limits of this process. Default: those of the system.
	Limits *oslimit.Limits
	disk   *disk
	Log    *slog.Logger
	Reg    prometheus.Registerer

	series *atomic.Int64 // in the heads of all tenants of the DB
	late   *atomic.Int64 // samples of all tenants that were taken out of order
	// blockTurn is held by the engine that writes blocks (engine.compact).
	blockTurn   chan struct{}
	maxReadWait time.Duration // default maxReadWait
	// headRead is called by a read-back between the head and the blocks. Nil except in tests.
	headRead func()
	// savingManifest is called before and after a manifest is written. Nil except in tests.
	savingManifest func()
}

// Settings of one tenant, from the control state.
type Settings struct {
	Key
	// Retention is how long a block stays on this disk, counted from its end; longer if it
	// has not reached the bucket. Zero keeps it for ever.
	Retention time.Duration
	// RetentionIfFull is a shorter retention that applies only while the disk is full; zero: there is none.
	RetentionIfFull time.Duration
	// ZeroSamples says that samples of 0 are created at start timestamps. Such a sample
	// does not conflict with another value that arrives later for the same time.
	ZeroSamples bool
	// Exemplars is how many of them are kept here, the newest; 0: a million.
	Exemplars int64
	// Deleted says that the tenant was deleted and may be restored: its samples are kept
	// and cut, and cannot be read or written.
	Deleted bool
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
	if c.Quota == nil {
		c.Quota = func(Key) Quota { return Quota{} }
	}
	if c.Uploaded == nil && c.Ledger != nil {
		c.Uploaded = c.Ledger.Safe
	}
	c.disk = &disk{dir: c.Dir}
	if c.Limits == nil {
		c.Limits = oslimit.New()
	}
	if c.Blocks == nil {
		c.Blocks = NewBlockCache(c.Limits)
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
