package tsdb

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// isOpen reports whether the TSDB of the tenant acme is open.
func isOpen(t testing.TB, db *DB) bool {
	t.Helper()
	tenant, err := db.find(acme)
	require.NoError(t, err)
	tenant.mu.Lock()
	defer tenant.mu.Unlock()
	return tenant.engine != nil
}

func TestIdleTenantsAreClosedAndCanStillBeRead(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: 10 * time.Second}
	db := reopenDB(t, cfg)
	want := windows(t, db, c, 6, 10*time.Second)
	up := Metadata{Family: "up", Type: "gauge", Help: "Whether it is."}
	require.NoError(t, db.AppendMetadata(t.Context(), acme, []Metadata{up}))
	if !isOpen(t, db) {
		t.Fatal("closed a moment after a write")
	}
	c.advance(idleTimeout)
	db.retainAll(t.Context())
	check := func(when string) {
		t.Helper()
		expectHeld(t, db, `{__name__="up"}`, want...)
		if got, err := db.Metadata(t.Context(), acme); err != nil || len(got) != 1 || got[0] != up {
			t.Fatalf("%s: metadata %+v (%v)", when, got, err)
		}
		st := db.Status(acme)
		blocks, err := BlocksIn(db.Path(acme))
		if isOpen(t, db) || !st.Replayed || st.MinTime != want[0].t || err != nil || len(blocks) != len(want) {
			t.Fatalf("%s: open %v, status %+v, %d blocks (%v)", when, isOpen(t, db), st, len(blocks), err)
		}
	}
	check("after some minutes without a write")
	blocks, err := db.Empty(t.Context(), acme)
	if err != nil || len(blocks) != len(want) {
		t.Fatalf("emptied: %d blocks (%v)", len(blocks), err)
	}
	check("after it was emptied")
	closeDB(t, db)
	db = reopenDB(t, cfg)
	check("after a start")

	// The next write reopens the TSDB, and retried samples are found in the blocks.
	now := c.now().UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{now, 7}}})
	expect(t, write(t, db, false, series{metric("up"), []sample{want[5]}}), Stored)
	want = append(want, sample{now, 7})
	expectHeld(t, db, `{__name__="up"}`, want...)
	c.advance(idleTimeout)
	db.retainAll(t.Context())
	if !isOpen(t, db) {
		t.Fatal("closed with a sample that is in no block")
	}
	expectHeld(t, db, `{__name__="up"}`, want...)
}

// Startup skips the WAL replay if all samples are in blocks, but detects writes that an older
// release made in the meantime.
func TestStartOpensOnlyTenantsWithSamplesInLogs(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: 10 * time.Second}
	db := reopenDB(t, cfg)
	want := windows(t, db, c, 3, 10*time.Second)
	c.advance(idleTimeout)
	db.retainAll(t.Context())
	segments := func() int {
		found, err := filepath.Glob(filepath.Join(db.Path(acme), walName, "0*"))
		require.NoError(t, err)
		return len(found)
	}
	before := segments()
	closeDB(t, db)
	db = reopenDB(t, cfg)
	expectHeld(t, db, `{__name__="up"}`, want...)
	if isOpen(t, db) || segments() != before {
		t.Fatalf("opened at the start: %d files of the log, not %d", segments(), before)
	}
	note := filepath.Join(db.Path(acme), idleNoteName)
	old, err := os.ReadFile(note)
	require.NoError(t, err)
	now := sample{c.now().UnixMilli(), 5}
	mustStore(t, db, series{metric("up"), []sample{now}})
	closeDB(t, db)
	if err := os.WriteFile(note, old, 0o600); err != nil { // restore the outdated file that marks the tenant as idle, as an older release would leave it
		t.Fatal(err)
	}
	db = reopenDB(t, cfg)
	expectHeld(t, db, `{__name__="up"}`, append(want, now)...)
}

// The WAL keeps the samples of the last block until the next compaction, which never happens for a
// tenant without new samples.
func TestAnExpiredLastBlockDoesNotComeBack(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: 10 * time.Second}
	db := reopenDB(t, cfg)
	windows(t, db, c, 3, 10*time.Second)
	db.SetTenants([]Settings{{Key: acme, Retention: time.Minute}}, nil)
	c.advance(time.Hour)
	db.retainAll(t.Context())
	for range 2 {
		if got := held(t, db, acme); len(got) != 0 {
			t.Fatalf("held after the retention: %v", got)
		}
		if blocks := blocksOf(t, db); len(blocks) != 0 {
			t.Fatalf("%d blocks after the retention", len(blocks))
		}
		closeDB(t, db)
		db = reopenDB(t, cfg)
		c.advance(time.Hour)
		db.cutDue(t.Context())
	}
	for _, name := range logDirs {
		if _, err := os.Stat(filepath.Join(db.Path(acme), name+durable.RemovedSuffix)); err == nil {
			t.Errorf("%s was left half removed", name)
		}
	}
	now := c.now().UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{now, 1}}})
	expectHeld(t, db, `{__name__="up"}`, sample{now, 1})
}

// A tenant's last block time range may have an in-order block and an out-of-order block. Both must
// expire.
func TestLastBlocksOfAClosedTenantExpire(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	bucket := &safeBlocks{}
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: 10 * time.Second, Bucket: &fakeBucket{mayDelete: bucket.mayDelete}}
	db := reopenDB(t, cfg)
	at := start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{at + 9000, 1}}})
	mustStore(t, db, series{metric("up"), []sample{{at + 1000, 2}}})
	c.advance(time.Minute)
	db.cutDue(t.Context())
	c.advance(idleTimeout)
	db.retainAll(t.Context())
	if blocks := blocksOf(t, db); len(blocks) != 2 || isOpen(t, db) {
		t.Fatalf("%d blocks, open %v: the test needs two blocks of a closed tenant", len(blocks), isOpen(t, db))
	}
	bucket.all.Store(true)
	db.SetTenants([]Settings{{Key: acme, Retention: time.Minute}}, nil)
	c.advance(time.Hour)
	for range 3 {
		db.retainAll(t.Context())
	}
	if blocks := blocksOf(t, db); len(blocks) != 0 {
		t.Fatalf("%d blocks are left after the retention", len(blocks))
	}
}

// safeBlocks reports either all blocks or none as uploaded and safe to delete.
type safeBlocks struct{ all atomic.Bool }

func (s *safeBlocks) mayDelete(Key, ulid.ULID) bool { return s.all.Load() }

// After a crash between removing the WAL and removing the last block, the next start finishes the
// removal.
func TestAnInterruptedRemovalOfBlocksContinues(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: 10 * time.Second}
	db := reopenDB(t, cfg)
	windows(t, db, c, 3, 10*time.Second)
	closeDB(t, db)
	log, block := filepath.Join(db.Path(acme), walName), filepath.Join(db.Path(acme), ulid.MustNew(1, nil).String())
	require.NoError(t, errors.Join(os.Rename(log, log+durable.RemovedSuffix), os.MkdirAll(filepath.Join(block+durable.RemovedSuffix, "chunks"), 0o700)))
	db = reopenDB(t, cfg)
	db.SetTenants([]Settings{{Key: acme, Retention: time.Minute}}, nil)
	c.advance(time.Hour)
	for range 2 {
		db.retainAll(t.Context())
	}
	if blocks := blocksOf(t, db); len(blocks) != 0 {
		t.Fatalf("%d blocks are left after the retention", len(blocks))
	}
	if left, err := filepath.Glob(filepath.Join(db.Path(acme), "*"+durable.RemovedSuffix)); err != nil || len(left) != 0 {
		t.Fatalf("left half removed: %v (%v)", left, err)
	}
}

// One query may cover ten thousand idle tenants, so it must not open them.
func TestAnExemplarQueryOpensNoIdleTenant(t *testing.T) {
	c := newClock(start)
	db := openDB(t, withClock(c, 10*time.Second))
	at := start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{at, 1}}})
	expect(t, mark(t, db, exemplarsOf(metric("up"), trace("a", at, 1))), Stored)
	expectExemplars(t, db, "up", fmt.Sprintf("a@%d=1", at))
	c.advance(time.Minute)
	db.cutDue(t.Context())
	c.advance(idleTimeout)
	db.retainAll(t.Context())
	expectExemplars(t, db, "up", "")
	require.False(t, isOpen(t, db))
	mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 1}}})
	expectExemplars(t, db, "up", "")
}

// A tenant whose cleanup failed while closing is reopened, so that its blocks still expire.
func TestATenantThatCouldNotBeClosedExpires(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db := openDB(t, withClock(c, 10*time.Second))
	windows(t, db, c, 3, 10*time.Second)
	note := filepath.Join(db.Path(acme), idleNoteName)
	require.NoError(t, os.Mkdir(note, 0o700)) // a directory at this path makes writing the idle marker fail
	c.advance(idleTimeout)
	db.retainAll(t.Context())
	require.False(t, isOpen(t, db))
	require.NoError(t, os.Remove(note))
	db.SetTenants([]Settings{{Key: acme, Retention: time.Minute}}, nil)
	c.advance(time.Hour)
	testkit.Until(t, "the blocks expire", func() bool {
		db.cutDue(t.Context())
		db.retainAll(t.Context())
		return len(blocksOf(t, db)) == 0
	})
}
