package tsdb

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

var zebra = Key{Tenant: "zebra", Incarnation: 8}

// openTwo opens a DB with the tenants acme and zebra.
func openTwo(t *testing.T, c *clock) *DB {
	t.Helper()
	db := openDB(t, withClock(c, 2*time.Hour))
	db.SetTenants([]Settings{{Key: zebra}}, nil)
	return db
}

func storeZebra(t *testing.T, db *DB) {
	t.Helper()
	out := make([]Outcome, 1)
	_, _, err := db.Append(t.Context(), zebra, shareOf(series{metric("up"), []sample{{start.UnixMilli(), 1}}}), false, false, out)
	require.NoError(t, err)
	expect(t, out, Stored)
}

// cutUntilZebraIs starts compacting both tenants, and returns once the tenant zebra has a block.
func cutUntilZebraIs(t *testing.T, db *DB) (done chan struct{}) {
	t.Helper()
	done = make(chan struct{})
	go func() { db.cutDue(t.Context()); close(done) }()
	testkit.Until(t, "the window of the other tenant is cut", func() bool {
		blocks, err := BlocksIn(db.Path(zebra))
		return err == nil && len(blocks) == 1
	})
	return done
}

func TestAReaderHoldsUpNoCutOfOtherTenants(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db := openTwo(t, c)
	mustStore(t, db, series{metric("up"), []sample{{start.UnixMilli(), 1}}})
	storeZebra(t, db)
	q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	c.advance(5 * time.Hour)
	done := cutUntilZebraIs(t, db)
	require.NoError(t, q.Close())
	<-done
}

// A stalled query delays its tenant's head compaction only for a limited time.
func TestAReadThatLingersIsEnded(t *testing.T) {
	testkit.Long(t)
	t.Run("merged", func(t *testing.T) { linger(t, nil) })
	t.Run("as stored", func(t *testing.T) {
		linger(t, &storage.SelectHints{Start: math.MinInt64, End: math.MaxInt64, DisableTrimming: true, Func: AsStored})
	})
}

func linger(t *testing.T, hints *storage.SelectHints) {
	c := newClock(start)
	db := openDB(t, withClock(c, 2*time.Hour), func(cfg *Config) { cfg.maxReadWait = time.Millisecond })
	base := start.UnixMilli()
	mustStore(t, db, series{metric("a"), []sample{{base, 1}}}, series{metric("b"), []sample{{base, 2}}}, series{metric("c"), []sample{{base, 3}}})
	mustStore(t, db, series{metric("a"), []sample{{base - 5, 0}}})
	want := held(t, db, acme)
	q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	set := q.Select(t.Context(), true, hints, labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".+"))
	if !set.Next() {
		t.Fatal(set.Err())
	}
	c.advance(5 * time.Hour)
	db.cutDue(t.Context())
	if n := db.Series(acme); n != 0 {
		t.Fatalf("%d series are in the head after the cut", n)
	}
	_, err = storage.ExpandChunks(set.At().Iterator(nil))
	require.ErrorIs(t, err, errReadEnded)
	if set.Next() || !errors.Is(set.Err(), errReadEnded) {
		t.Fatalf("the read goes on: %v", set.Err())
	}
	require.NoError(t, q.Close())
	sameHeld(t, db, want)
}

// Compaction waits for a running query, but out-of-order samples wait only until the blocks are
// written.
func TestLateSamplesDoNotWaitForReaders(t *testing.T) {
	testkit.Long(t)
	db, base := openDB(t), start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{base, 1}}})
	mustStore(t, db, series{metric("up"), []sample{{base - 5, 0}}})
	q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	cut := make(chan error, 1)
	go func() { cut <- cutLateOnly(t, engineOf(t, db)) }()
	testkit.Until(t, "the late samples are in a block", func() bool { return len(blocksOf(t, db)) == 1 })
	mustStore(t, db, series{metric("up"), []sample{{base - 4, 9}}})
	require.NoError(t, q.Close())
	require.NoError(t, <-cut)
	expectHeld(t, db, `{__name__="up"}`, sample{base - 5, 0}, sample{base - 4, 9}, sample{base, 1})
}

// After a failed WAL write, the tenant is reopened even if a query never finishes.
func TestATornTenantDoesNotWaitForReaders(t *testing.T) {
	db, base := openDB(t, func(cfg *Config) { cfg.maxReadWait = time.Millisecond }), start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{base, 1}}})
	q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	repair := breakLog(t, filepath.Join(db.Path(acme), walName))
	refused(t, db, base+1)
	repair()
	refused(t, db, base+2) // this write triggers the reopening
	testkit.Until(t, "the tenant is closed", func() bool { return !isOpen(t, db) })
	openAgain(t, db)
	mustStore(t, db, series{metric("up"), []sample{{base + 3, 4}}})
	require.NoError(t, q.Close())
	expectHeld(t, db, `{__name__="up"}`, sample{base, 1}, sample{base + 3, 4})
}

// Archiving does not wait for a query that is reading a block; the block is archived later instead.
func TestABlockThatIsReadStaysInItsPlace(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db := openDB(t, withClock(c, 10*time.Second))
	all := windows(t, db, c, 6, 10*time.Second)
	q, err := db.ChunkQuerier(acme, math.MinInt64, all[5].t)
	require.NoError(t, err)
	set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "up"))
	windows(t, db, c, 3, 10*time.Second)
	db.retainAll(t.Context())
	if !set.Next() || set.At().Labels().Get(model.MetricNameLabel) != "up" {
		t.Fatal(set.Err())
	}
	n := 0
	for it := set.At().Iterator(nil); it.Next(); {
		n += it.At().Chunk.NumSamples()
	}
	if n != 6 {
		t.Fatalf("%d of 6 samples are read", n)
	}
	tenant, err := db.find(acme)
	require.NoError(t, err)
	before, _ := tenant.archive.size()
	require.NoError(t, q.Close())
	db.retainAll(t.Context())
	if after, _ := tenant.archive.size(); after <= before {
		t.Fatalf("%d blocks are archived, as before", after)
	}
}

// A chunk write fails during head compaction. Nothing waits for the abandoned engine, and the next
// engine has all samples.
func TestAnEngineGivenUpHoldsUpNoCut(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db, base := openTwo(t, c), start.UnixMilli()
	mustStore(t, db, noisy(base, 400)...)
	mustStore(t, db, noisy(base-9_000, 1)...) // these old samples enable out-of-order ingestion
	storeZebra(t, db)
	db.mapAll()
	q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	c.advance(5 * time.Hour)
	done := cutUntilZebraIs(t, db)
	testkit.Until(t, "the cut waits for the reader", func() bool { return len(blocksOf(t, db)) == 1 })
	want := held(t, db, acme)
	repair := breakLog(t, filepath.Join(db.Path(acme), chunksName))
	late := shareOf(noisy(base-8_000, 700)...)
	if _, _, err := db.Append(t.Context(), acme, late, false, false, make([]Outcome, late.size())); !errors.Is(err, ErrGivenUp) {
		t.Fatalf("error %v", err)
	}
	<-done
	repair()
	require.NoError(t, q.Close())
	openAgain(t, db)
	require.Equal(t, db.Series(acme)+db.Series(zebra), db.HeadSeries(), "the lost head counts")
	got := held(t, db, acme)
	for name, all := range want {
		if len(got[name]) < len(all) {
			t.Fatalf("%s: %d of %d samples", name, len(got[name]), len(all))
		}
	}
}

// One write is queued behind another write, which fails so that the TSDB is abandoned. The queued
// write must not use the abandoned TSDB.
func TestAWriteDoesNotWaitForAnEngineGivenUp(t *testing.T) {
	testkit.Long(t)
	db, base := openTwo(t, newClock(start)), start.UnixMilli()
	mustStore(t, db, noisy(base, 400)...)
	mustStore(t, db, noisy(base-9_000, 1)...)
	db.mapAll()
	repair := breakLog(t, filepath.Join(db.Path(acme), chunksName))
	late := &stuck{share: shareOf(noisy(base-8_000, 700)...), began: make(chan struct{}), goOn: make(chan struct{})}
	first, second := make(chan error, 1), make(chan error, 1)
	go func() {
		_, _, err := db.Append(t.Context(), acme, late, false, false, make([]Outcome, late.size()))
		first <- err
	}()
	<-late.began
	go func() {
		_, _, err := db.Append(context.Background(), acme, shareOf(noisy(base+200_000, 1)...), false, false, make([]Outcome, 100))
		second <- err
	}()
	testkit.Until(t, "both writes have begun", func() bool {
		tenant, _ := db.find(acme)
		tenant.mu.Lock()
		defer tenant.mu.Unlock()
		return tenant.engine.users == 2
	})
	close(late.goOn)
	if a, b := <-first, <-second; !errors.Is(a, ErrGivenUp) || !errors.Is(b, ErrGivenUp) {
		t.Fatalf("errors %v and %v", a, b)
	}
	repair()
}

// The WAL of an abandoned engine is never closed, so the TSDB does not fsync it.
func TestAStopWithLogsThatAreNotSyncedIsNotClean(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), MinFree: -1}
	db := New(cfg)
	db.SetTenants([]Settings{{Key: acme}}, nil)
	require.NoError(t, db.Open(t.Context()))
	mustStore(t, db, series{metric("up"), []sample{{start.UnixMilli(), 1}}})
	e := engineOf(t, db)
	e.giveUp(os.ErrInvalid)
	e.loss.declare(os.ErrInvalid)
	segment := filepath.Join(db.Path(acme), walName, "00000009")
	require.NoError(t, os.Symlink(segment, segment)) // a symlink loop makes fsync of the segment fail
	err := db.Close()
	require.NoError(t, e.close())
	if err == nil {
		t.Error("the stop counts as clean")
	}
}
