package tsdb

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// outageBed is a DB whose blocks await their upload until uploaded is set.
type outageBed struct {
	*DB
	cfg      Config
	clock    *clock
	free     atomic.Int64
	uploaded atomic.Bool
}

// newOutageBed returns a DB in which acme has one block for each of the first three minutes.
func newOutageBed(t *testing.T) *outageBed {
	b := &outageBed{clock: newClock(start)}
	b.free.Store(1 << 40)
	b.cfg = Config{
		Dir: t.TempDir(), Now: b.clock.now, BlockDuration: time.Minute, ChunkFileBytes: 1 << 16,
		Bucket: &fakeBucket{uploaded: func(Key, ulid.ULID) bool { return b.uploaded.Load() }},
		Limits: &oslimit.Limits{FakeFree: func(string) (int64, bool) { return b.free.Load(), true }},
	}
	b.DB = reopenDB(t, b.cfg)
	for range 3 {
		mustStore(t, b.DB, series{metric("up"), []sample{{b.clock.now().UnixMilli(), 1}}})
		b.clock.advance(time.Minute)
	}
	b.clock.advance(2 * time.Minute)
	b.cutDue(t.Context())
	b.retainAll(t.Context())
	return b
}

// dropAll runs several rounds of retention and drops, and returns the number of blocks that remain.
func (b *outageBed) dropAll(t *testing.T) int {
	for range 3 {
		b.clock.advance(time.Hour)
		b.cutDue(t.Context())
		b.retainAll(t.Context())
		for _, drop := range b.Space().Plan(false) {
			_, _, err := b.Space().Execute(drop)
			require.NoError(t, err)
		}
	}
	left, err := BlocksIn(b.Path(acme))
	require.NoError(t, err)
	return len(left)
}

func TestATenantThatAFullDiskKeepsClosedDropsBlocksThatWereUploadedLater(t *testing.T) {
	b := newOutageBed(t)
	mustStore(t, b.DB, series{metric("up"), []sample{{b.clock.now().UnixMilli(), 1}}})
	closeDB(t, b.DB)
	b.free.Store(100 << 20)
	b.DB = reopenDB(t, b.cfg)
	require.Len(t, b.ClosedTenants(), 1)

	b.uploaded.Store(true)
	testkit.Until(t, "only the block that the WAL replay needs is left", func() bool { return b.dropAll(t) == 1 }) // the next attempt to open the tenant archives the blocks
}

func TestAnIdleTenantDropsTheLateSamplesOfItsLastWindow(t *testing.T) {
	b := newOutageBed(t)
	b.uploaded.Store(true)
	b.retainAll(t.Context())
	b.uploaded.Store(false)
	mustStore(t, b.DB, series{metric("up"), []sample{{minuteOfBed(2) + 1000, 1}}})
	b.clock.advance(10 * time.Minute)
	b.cutDue(t.Context())
	b.retainAll(t.Context())
	tn, err := b.find(acme)
	require.NoError(t, err)
	require.True(t, tn.isIdle())

	b.free.Store(100 << 20)
	b.uploaded.Store(true)
	require.Equal(t, 1, b.dropAll(t), "only the WAL replay needs a block")
}
