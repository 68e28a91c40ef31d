package tsdb

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

const paddedBytes = 1 << 20

// spaceBed is a DB with two tenants, each with four archived blocks of about paddedBytes.
type spaceBed struct {
	*DB
	t       *testing.T
	cfg     Config
	clock   *clock
	free    int64
	doubted bool
	settled safeBlocks
	waiting []ulid.ULID // blocks that are not in the bucket
}

var globex = Key{Tenant: "globex", Incarnation: 8}

func newSpaceBed(t *testing.T, change func(*Config)) *spaceBed {
	b := &spaceBed{t: t, clock: newClock(start), free: 1 << 40}
	b.cfg = Config{
		Dir: t.TempDir(), Now: b.clock.now, BlockDuration: time.Minute, ChunkFileBytes: 1 << 16,
		Bucket: &fakeBucket{
			mayDelete: b.settled.mayDelete,
			uploaded:  func(_ Key, id ulid.ULID) bool { return !slices.Contains(b.waiting, id) },
			doubted:   func() bool { return b.doubted },
		},
		Limits: &oslimit.Limits{FakeFree: func(string) (int64, bool) { return b.free, true }},
	}
	change(&b.cfg)
	b.DB = reopenDB(t, b.cfg)
	b.SetTenants([]Settings{{Key: globex}}, nil)
	for range 5 {
		for _, key := range []Key{acme, globex} {
			_, _, err := b.Append(t.Context(), key, shareOf(series{metric("up"), []sample{{b.clock.now().UnixMilli(), 1}}}), false, false, make([]Outcome, 1))
			require.NoError(t, err)
		}
		b.clock.advance(time.Minute)
	}
	b.clock.advance(2 * time.Minute)
	b.cutDue(t.Context())
	b.retainAll(t.Context())
	for _, tn := range b.all() {
		require.Len(t, b.archived(tn.key), 4)
		for _, block := range b.archived(tn.key) {
			require.NoError(t, os.WriteFile(filepath.Join(tn.archive.path(block), "padding"), make([]byte, paddedBytes), 0o600))
		}
		tn.disk.archiveShrank()
		tn.measureDisk()
	}
	b.settled.all.Store(true) // blocks are archived without waiting for that
	return b
}

func (b *spaceBed) archived(key Key) []blockSpan {
	tn, err := b.findAny(key)
	require.NoError(b.t, err)
	return tn.archive.filter(func(blockSpan) bool { return true })
}

func (b *spaceBed) execute(plan []Drop) (blocks int) {
	for _, drop := range plan {
		n, _, err := b.Space().Execute(drop)
		require.NoError(b.t, err)
		blocks += n
	}
	return blocks
}

func minuteOfBed(n int) int64 { return start.Add(time.Duration(n) * time.Minute).UnixMilli() }

func TestANearlyFullDiskDropsTheOldestUploadedBlocksOfAllTenants(t *testing.T) {
	b := newSpaceBed(t, func(*Config) {})
	b.free = 2*durable.MinFree + paddedBytes
	require.Empty(t, b.Space().Plan(true), "there is enough space")

	b.free, b.waiting = 2*durable.MinFree-5*paddedBytes/2, []ulid.ULID{b.archived(acme)[0].id}
	plan := b.Space().Plan(true)
	require.Len(t, plan, 2)
	for _, drop := range plan {
		require.Equal(t, Drop{Key: drop.Key, Before: minuteOfBed(2), blocks: drop.blocks}, drop)
	}
	require.Equal(t, 3, b.execute(plan))
	require.Len(t, held(t, b.DB, globex)[`{__name__="up"}`], 3)
	require.Equal(t, minuteOfBed(0), held(t, b.DB, acme)[`{__name__="up"}`][0].t, "the block that is not uploaded stays")

	b.free = 0
	b.settled.all.Store(false)
	plan = b.Space().Plan(true)
	require.True(t, plan[0].Early, "a full disk does not wait an hour after the upload")
	b.doubted = true
	require.Zero(t, b.execute(plan), "the bucket came into doubt after the plan was made")
	require.Empty(t, b.Space().Plan(true))
	b.doubted = false
	require.Equal(t, 4, b.execute(plan))
	require.Len(t, b.archived(acme), 1)

	b.free = 1 << 40
	closeDB(t, b.DB)
	require.Empty(t, reopenDB(t, b.cfg).Status(acme).Gaps, "dropped blocks are not lost blocks")
}

func TestBlocksAreDroppedWhenTheDiskIsTooFullToOpenTheirTenant(t *testing.T) {
	b := newSpaceBed(t, func(*Config) {})
	mustStore(t, b.DB, series{metric("up"), []sample{{b.clock.now().UnixMilli(), 1}}})
	closeDB(t, b.DB)
	b.free = 0
	b.DB = reopenDB(t, b.cfg)
	require.Len(t, b.ClosedTenants(), 1)
	require.Equal(t, 4, b.execute(b.Space().Plan(true)))
}

func TestBlocksOfThePresentAreNotDropped(t *testing.T) {
	b := newSpaceBed(t, func(*Config) {})
	b.free = 0
	b.clock.ms.Store(minuteOfBed(3))
	for _, drop := range b.Space().Plan(true) {
		require.Equal(t, minuteOfBed(1), drop.Before)
	}
	require.Equal(t, 2, b.execute(b.Space().Plan(true)))
}

func TestWithoutABucketOnlyTheSizeLimitDeletesSamples(t *testing.T) {
	unlimited := newSpaceBed(t, func(c *Config) { c.Bucket = nil })
	unlimited.free = 0
	require.Empty(t, unlimited.Space().Plan(true))

	b := newSpaceBed(t, func(c *Config) { c.Bucket, c.MaxBytes = nil, 13*paddedBytes/2 })
	b.free = 0
	require.Empty(t, b.Space().Plan(false), "another member has a bucket")
	plan := b.Space().Plan(true)
	require.True(t, plan[0].Discards)
	require.Equal(t, 2, b.execute(plan), "only as many as the limit needs")
	require.Empty(t, b.Space().Plan(true))
}

func TestTheSizeLimitKeepsBlocksThatTheBucketLacks(t *testing.T) {
	b := newSpaceBed(t, func(c *Config) { c.MaxBytes = 1 })
	for _, block := range b.archived(acme) {
		b.waiting = append(b.waiting, block.id)
	}
	require.Equal(t, 4, b.execute(b.Space().Plan(true)))
	require.Len(t, b.archived(acme), 4)
}

func TestABlockThatIsBeingWrittenDoesNotCountAgainstTheSizeLimit(t *testing.T) {
	b := newSpaceBed(t, func(c *Config) { c.MaxBytes = 9 * paddedBytes })
	for _, name := range []string{ulid.Make().String() + ".tmp-for-creation", ArchiveName + "/" + ulid.Make().String() + ".new" + durable.RemovedSuffix} {
		require.NoError(t, os.Mkdir(filepath.Join(b.Path(acme), name), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(b.Path(acme), name, "preallocated"), make([]byte, 2*paddedBytes), 0o600))
	}
	b.Usage().MeasureDisk(acme)
	require.Empty(t, b.Space().Plan(true))
}

// The directories are copied at each step of the deletion, as a crash would leave them.
func TestACrashDuringADropLeavesNoGap(t *testing.T) {
	var crash func()
	b := newSpaceBed(t, func(c *Config) {
		c.savingManifest = func() {
			if crash != nil {
				crash()
			}
		}
	})
	var images []string
	crash = func() {
		images = append(images, filepath.Join(t.TempDir(), "image"))
		require.NoError(t, os.CopyFS(images[len(images)-1], os.DirFS(b.cfg.Dir)))
	}
	b.free = 0
	plan := slices.DeleteFunc(b.Space().Plan(true), func(d Drop) bool { return d.Key != acme })
	oldest := b.archived(acme)[0]
	require.Equal(t, 4, b.execute(plan))
	require.Len(t, images, 2, "before and after the manifest is saved")
	crash, b.free = nil, 1<<40
	closeDB(t, b.DB)
	images = append(images, filepath.Join(t.TempDir(), "renamed"))
	require.NoError(t, os.CopyFS(images[2], os.DirFS(images[1])))
	renamed := filepath.Join(images[2], acme.String(), ArchiveName, oldest.name())
	require.NoError(t, os.Rename(renamed, renamed+durable.RemovedSuffix))

	for i, left := range []int{4, 4, 3} {
		b.cfg.Dir, b.free = images[i], 1<<40
		b.DB = reopenDB(t, b.cfg)
		b.retainAll(t.Context())
		require.Empty(t, b.Status(acme).Gaps)
		require.Len(t, held(t, b.DB, acme)[`{__name__="up"}`], left+1)
		b.free = 0
		require.Equal(t, left, b.execute(b.Space().Plan(true)))
		closeDB(t, b.DB)
	}
}

func TestTemporaryFilesCauseNeitherDropsNorRefusals(t *testing.T) {
	const minFree = 256 << 20
	temporary := int64(0)
	limits := &oslimit.Limits{FakeFree: func(string) (int64, bool) { return 2*minFree - temporary, true }}
	space := New(Config{Dir: t.TempDir(), Bucket: &fakeBucket{}, Limits: limits, TemporaryBytes: func() int64 { return temporary }}).Space()
	for space.FitsTemporary(1 << 20) {
		temporary += 1 << 20
	}
	require.InDelta(t, minFree/2, temporary, 1<<20)
	onDisk, _ := space.Shortage()
	require.Zero(t, onDisk)
}

func TestAFullDiskDropsTheBlocksOfTheTenantThatFillsIt(t *testing.T) {
	b := newSpaceBed(t, func(*Config) {})
	large, err := b.findAny(globex)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(large.archive.path(b.archived(globex)[3]), "burst"), make([]byte, 8*paddedBytes), 0o600))
	large.disk.archiveShrank()

	b.free = 2*durable.MinFree - 10*paddedBytes
	require.Equal(t, 4, b.execute(b.Space().Plan(true)))
	require.Len(t, b.archived(acme), 4)

	b.free = 2*durable.MinFree - paddedBytes/2
	require.Equal(t, 1, b.execute(b.Space().Plan(true)), "a small tenant follows when nothing else may be dropped")
}

func TestTinyTenantsDoNotMakeASmallTenantLarge(t *testing.T) {
	old, recent := []blockSpan{{maxt: 1}}, []blockSpan{{maxt: 2}}
	users := append(slices.Repeat([]diskUser{{bytes: 1, blocks: old}}, 100), diskUser{bytes: 50, blocks: old}, diskUser{bytes: 1000, blocks: recent})
	require.Equal(t, 101, nextToDrop(users))
}

func TestABlockStaysWhileItsCopyInTheBucketIsSuspected(t *testing.T) {
	suspected := true
	b := newSpaceBed(t, func(c *Config) {
		c.Bucket.(*fakeBucket).suspected = func(_ Key, mint, _ int64) bool { return suspected && mint < minuteOfBed(1) }
	})
	b.SetTenants([]Settings{{Key: globex, Retention: time.Second}}, nil)
	b.retainAll(t.Context())
	require.Len(t, b.archived(globex), 1)
	b.free = 0
	b.execute(b.Space().Plan(true))
	require.Len(t, b.archived(acme), 1)
	suspected = false
	require.Equal(t, 2, b.execute(b.Space().Plan(true)))
}
