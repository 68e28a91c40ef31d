package tsdb

import (
	"context"
	"errors"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// abandon closes the DB but leaves its files as after a kill, without the clean shutdown flag.
func abandon(t testing.TB, db *DB) {
	t.Helper()
	path := filepath.Join(db.cfg.Dir, runName)
	before, err := os.ReadFile(path)
	require.NoError(t, err)
	closeDB(t, db)
	require.NoError(t, os.WriteFile(path, before, 0o600))
}

func TestACrashOfTheMachineDeclaresAGap(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BootID: "one"}
	db := reopenDB(t, cfg)
	mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 1}}})
	c.advance(time.Minute)
	db.syncAll()
	c.advance(7 * time.Second)
	abandon(t, db)

	// With the same boot ID, only the process crashed and the page cache is intact.
	db = reopenDB(t, cfg)
	if s := db.Status(acme); !s.Replayed || s.Opening == 0 || len(s.Gaps) != 0 || s.MinTime != start.UnixMilli() {
		t.Fatalf("status is %+v", s)
	}
	synced := c.now().UnixMilli() // opening the DB fsyncs the existing WAL
	c.advance(3 * time.Second)
	abandon(t, db)

	cfg.BootID = "two"
	c.advance(time.Hour)
	db = reopenDB(t, cfg)
	first := Gap{Mint: synced, Maxt: c.now().UnixMilli(), PowerCut: true}
	expectGaps(t, db, first)
	c.advance(time.Hour)
	closeDB(t, db)

	// A clean shutdown records no new loss of samples and keeps the earlier records.
	cfg.BootID = "three"
	c.advance(time.Hour)
	synced = c.now().UnixMilli()
	db = reopenDB(t, cfg)
	expectGaps(t, db, first)
	abandon(t, db)

	cfg.BootID = "four"
	c.advance(time.Hour)
	db = reopenDB(t, cfg)
	expectGaps(t, db, first, Gap{Mint: synced, Maxt: c.now().UnixMilli(), PowerCut: true})
	require.NoError(t, db.Gaps().Fill(first, nil, db.Gaps().Added()))
	closeDB(t, db)
	db = reopenDB(t, cfg)
	expectGaps(t, db, Gap{Mint: synced, Maxt: synced + time.Hour.Milliseconds(), PowerCut: true})
}

func expectGaps(t testing.TB, db *DB, want ...Gap) {
	t.Helper()
	got := db.Status(acme).Gaps
	if len(got) != len(want) {
		t.Fatalf("gaps are %v, not %v", got, want)
	}
	for i := range got {
		want[i].Noticed = got[i].Noticed
		if got[i] != want[i] {
			t.Fatalf("gaps are %v, not %v", got, want)
		}
	}
}

func TestRepairedLogDeclaresGap(t *testing.T) {
	for _, log := range []string{walName, wblName} {
		t.Run(log, func(t *testing.T) {
			c := newClock(start)
			cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now}
			db := reopenDB(t, cfg)
			base := start.UnixMilli()
			mustStore(t, db, series{metric("up"), []sample{{base, 1}}})
			mustStore(t, db, series{metric("up"), []sample{{base - 1, 0}}})
			path := db.Path(acme)
			closeDB(t, db)
			segments, err := filepath.Glob(filepath.Join(path, log, "0*"))
			if err != nil || len(segments) == 0 {
				t.Fatalf("segments %v, error %v", segments, err)
			}
			b, err := os.ReadFile(segments[0])
			require.NoError(t, err)
			b[8] ^= 0xff // corrupt the first WAL record
			require.NoError(t, os.WriteFile(segments[0], b, 0o600))
			c.advance(time.Hour)
			db = reopenDB(t, cfg)
			gaps := db.Status(acme).Gaps
			if len(gaps) != 1 || gaps[0].Mint > base || gaps[0].Maxt != c.now().UnixMilli() {
				t.Fatalf("gaps are %v", gaps)
			}
			mustStore(t, db, series{metric("up"), []sample{{base + 10, 1}}})
		})
	}
}

func TestNearGapsAreMerged(t *testing.T) {
	var gaps []Gap
	for i := range int64(3 * maxGaps) {
		gaps = AddGap(gaps, Gap{Mint: i * i * 10, Maxt: i*i*10 + 5})
	}
	if len(gaps) != maxGaps {
		t.Fatalf("%d gaps", len(gaps))
	}
	for i := range int64(3 * maxGaps) {
		covered := false
		for _, g := range gaps {
			covered = covered || g.Mint <= i*i*10 && i*i*10+5 <= g.Maxt
		}
		if !covered {
			t.Fatalf("gap %d was forgotten", i)
		}
	}
	cut := SubtractGap([]Gap{{Mint: 0, Maxt: 10}, {Mint: 20, Maxt: 30, PowerCut: true}, {Mint: 40, Maxt: 50, PowerCut: true}}, Gap{Mint: 5, Maxt: 44})
	require.Equal(t, []Gap{{Mint: 0, Maxt: 4}, {Mint: 45, Maxt: 50, PowerCut: true}}, cut)
}

func TestAPowerCutDoesNotExcuseOtherLosses(t *testing.T) {
	damaged := Gap{Mint: 5, Maxt: 15}
	gaps := AddGap([]Gap{{Mint: 0, Maxt: 10, PowerCut: true}}, damaged)
	gaps = AddGap(gaps, Gap{Mint: 8, Maxt: 20, PowerCut: true})
	require.Equal(t, []Gap{{Mint: 0, Maxt: 20, PowerCut: true}, damaged}, gaps)
}

func TestAPowerCutThatPutTheClockBackDeclaresAGap(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BootID: "one"}
	db := reopenDB(t, cfg)
	mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 1}}})
	abandon(t, db)
	cfg.BootID = "two"
	c.advance(-8 * time.Hour)
	db = reopenDB(t, cfg)
	expectGaps(t, db, Gap{Mint: c.now().UnixMilli(), Maxt: start.UnixMilli(), PowerCut: true})
}

// Releases older than the power_cut field drop that field when they rewrite gaps.json.
func TestGapsOfOtherReleasesAreLossesOfAnyKind(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), MinFree: -1}
	require.NoError(t, os.WriteFile(filepath.Join(cfg.Dir, gapsName), []byte(`{"`+acme.String()+`":[{"mint":5,"maxt":9}]}`), 0o600))
	db := reopenDB(t, cfg)
	expectGaps(t, db, Gap{Mint: 5, Maxt: 9})
}

// The tail of the WAL was written, but only part of it reached the disk.
func TestALogThatAPowerCutHasTornIsNotDamaged(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BootID: "one"}
	db := reopenDB(t, cfg)
	mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 1}}})
	db.syncAll()
	c.advance(5 * time.Second)
	newest := c.now().UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{newest, 2}}})
	path := db.Path(acme)
	abandon(t, db)
	segments, err := filepath.Glob(filepath.Join(path, walName, "0*"))
	require.NoError(t, err)
	b, err := os.ReadFile(segments[0])
	require.NoError(t, err)
	for i := len(b) - 1; i >= 0; i-- {
		if b[i] != 0 {
			b[i] ^= 0xff
			break
		}
	}
	require.NoError(t, os.WriteFile(segments[0], b, 0o600))
	cfg.BootID = "two"
	c.advance(time.Minute)
	db = reopenDB(t, cfg)
	require.True(t, engineOf(t, db).events.repaired.Load())
	expectGaps(t, db, Gap{Mint: start.UnixMilli(), Maxt: c.now().UnixMilli(), PowerCut: true})
}

func TestStateThatCannotBeReadIsNotOverwritten(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, gapsName), []byte("{"), 0o600))
	db := New(Config{Dir: dir})
	if err := db.Open(t.Context()); err == nil {
		t.Error("opened over gaps that it cannot read")
	}
	closeDB(t, db)
}

func TestSyncReachesEverySegment(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db := openDB(t, withClock(c, 10*time.Second))
	base := start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{base, 1}}})
	mustStore(t, db, series{metric("up"), []sample{{base - 1, 1}}})
	db.syncAll()
	e := engineOf(t, db)
	if e.unsynced.Load() || len(e.synced) != 2 {
		t.Fatalf("synced up to %v", e.synced)
	}
	before := e.synced[walName]
	c.advance(time.Minute)
	db.cutDue(t.Context()) // compaction starts a new WAL segment
	mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 1}}})
	if !e.unsynced.Load() {
		t.Fatal("a write does not ask for a sync")
	}
	db.syncAll()
	if e.unsynced.Load() || e.synced[walName] <= before {
		t.Fatalf("synced up to %v, before %d", e.synced, before)
	}
	if db.state.lastSync() != c.now().UnixMilli() {
		t.Fatal("the last sync has not moved on")
	}
	// If a WAL cannot be fsynced, the last-fsync time does not advance.
	mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli() + 1, 1}}})
	last := db.state.lastSync()
	c.advance(time.Minute)
	hidden := db.Path(acme) + ".hidden"
	e.dir = filepath.Join(hidden, "\x00")
	db.syncAll()
	if db.state.lastSync() != last || !e.unsynced.Load() {
		t.Fatal("the last sync moved on without the log")
	}
	e.dir = db.Path(acme)
}

// overlapped is an appender that fsyncs the WAL and m-maps chunks just before it commits, to
// simulate background work that runs concurrently with an append.
type overlapped struct {
	storage.AppenderV2
	engine *engine
}

func (o overlapped) Commit() error {
	o.engine.mapChunks()
	return errors.Join(o.engine.logs.await(context.Background()), o.AppenderV2.Commit())
}

// An fsync may miss a concurrent commit. The next fsync must cover it, or a machine crash would
// lose samples without reporting the loss.
func TestCommitsDuringASyncAreSyncedByTheNext(t *testing.T) {
	db := openDB(t)
	base := start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{base, 1}}})
	db.syncAll()
	db.mapAll()
	e := engineOf(t, db)
	e.writing <- struct{}{}
	app := e.db.AppenderV2(t.Context())
	_, err := app.Append(0, viewLabels(metric("up")), 0, base+1, 2, nil, nil, storage.AOptions{})
	require.NoError(t, errors.Join(err, e.commit(overlapped{app, e})))
	<-e.writing
	if !e.unsynced.Load() || !e.unmapped.Load() {
		t.Fatalf("the log still asks for a sync: %v, full chunks to be mapped: %v", e.unsynced.Load(), e.unmapped.Load())
	}
	db.syncAll()
	db.mapAll()
	if e.unsynced.Load() || e.unmapped.Load() {
		t.Fatal("an idle tenant is synced, or mapped, again and again")
	}
}

func TestOnlyCurrentIncarnationsAreServed(t *testing.T) {
	db := openDB(t, func(c *Config) { c.ManifestDir = t.TempDir() })
	base := start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{base, 1}}})
	next := Key{Tenant: acme.Tenant, Incarnation: acme.Incarnation + 1}
	stranger := Key{Tenant: "nobody", Incarnation: 1}
	for _, k := range []Key{next, stranger} {
		if _, _, err := db.Append(t.Context(), k, shareOf(), false, false, nil); !errors.Is(err, ErrUnknownTenant) {
			t.Fatalf("append to %v: %v", k, err)
		}
		if _, err := db.ChunkQuerier(k, 0, 1); !errors.Is(err, ErrUnknownTenant) {
			t.Fatalf("query of %v: %v", k, err)
		}
		if db.Status(k).Replayed {
			t.Fatalf("%v is said to be replayed", k)
		}
	}

	// The recreated tenant starts empty. The directory of its previous incarnation is removed only
	// after that incarnation is deleted and its last reader has finished.
	q, err := db.ChunkQuerier(acme, 0, math.MaxInt64)
	require.NoError(t, err)
	db.SetTenants([]Settings{{Key: next}}, nil)
	db.SetTenants([]Settings{{Key: acme}}, nil) // a stale update for the tenant's previous incarnation is ignored
	if keys := db.Keys(); len(keys) != 1 || keys[0] != next {
		t.Fatalf("keys are %v", keys)
	}
	if got := held(t, db, next); len(got) != 0 {
		t.Fatalf("the next incarnation holds %v", got)
	}
	if _, err := os.Stat(db.Path(next)); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("a query made a directory: %v", err)
	}
	if _, _, err := db.Append(t.Context(), acme, shareOf(), false, false, nil); !errors.Is(err, ErrUnknownTenant) {
		t.Fatalf("append to the past: %v", err)
	}
	set := q.Select(t.Context(), false, nil, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "up"))
	if !set.Next() {
		t.Fatalf("the reader lost its series: %v", set.Err())
	}
	db.SetTenants(nil, []Key{acme})
	db.SetTenants(nil, []Key{acme}) // deleting a tenant twice is harmless
	if _, err := os.Stat(db.Path(acme)); err != nil {
		t.Fatalf("removed under its reader: %v", err)
	}
	for range 2 { // closing a querier twice is harmless
		require.NoError(t, q.Close())
	}
	testkit.Until(t, "the directory is removed", func() bool {
		entries, err := os.ReadDir(db.cfg.Dir)
		require.NoError(t, err)
		return len(entries) == 1 && entries[0].Name() == runName
	})
	require.NoFileExists(t, filepath.Join(db.cfg.ManifestDir, acme.String()+manifestSuffix))
	if s := db.Status(next); !s.Replayed || s.MinTime != math.MaxInt64 {
		t.Fatalf("status is %+v", s)
	}
}

func TestAnEndedTenantWaitsForItsReaders(t *testing.T) {
	db := openDB(t)
	mustStore(t, db, series{metric("up"), []sample{{start.UnixMilli(), 1}}})
	q, err := db.ChunkQuerier(acme, 0, math.MaxInt64)
	require.NoError(t, err)
	e := engineOf(t, db)
	db.SetTenants(nil, []Key{acme})
	if e.db.Head().NumSeries() != 1 {
		t.Fatal("closed under its reader")
	}
	if _, err := os.Stat(db.Path(acme)); err != nil {
		t.Fatalf("removed under its reader: %v", err)
	}
	require.NoError(t, q.Close())
	testkit.Until(t, "the directory is removed", func() bool {
		_, err := os.Stat(db.Path(acme))
		return errors.Is(err, os.ErrNotExist)
	})
}

func TestDirectoriesOnTheDisk(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), MinFree: -1}
	db := reopenDB(t, cfg)
	mustStore(t, db, series{metric("up"), []sample{{start.UnixMilli(), 1}}})
	closeDB(t, db)
	require.NoError(t, os.Mkdir(filepath.Join(cfg.Dir, removingPrefix+"x.1"), 0o700))
	// A tenant that is not passed to SetTenants is neither opened nor modified.
	db = New(cfg)
	require.NoError(t, db.Open(t.Context()))
	if open, all := db.Usage().openTenants(), db.Keys(); open != 0 || len(all) != 0 {
		t.Fatalf("%d tenants are open of %v", open, all)
	}
	if _, err := os.Stat(filepath.Join(cfg.Dir, removingPrefix+"x.1")); !errors.Is(err, os.ErrNotExist) {
		t.Fatal("an interrupted removal was not finished")
	}
	// A tenant that is set after Open is opened without waiting for a request.
	db.SetTenants([]Settings{{Key: acme}}, nil)
	testkit.Until(t, "replayed", func() bool { return db.Status(acme).Replayed })
	if open, all := db.Usage().openTenants(), db.Keys(); open != 1 || db.HeadSeries() != 1 || !slices.Equal(all, []Key{acme}) {
		t.Fatalf("%d tenants are open of %v, with %d series", open, all, db.HeadSeries())
	}
	first := db.Status(acme).Opening
	closeDB(t, db)
	if _, _, err := db.Append(t.Context(), acme, shareOf(), false, false, nil); !errors.Is(err, ErrNotReady) {
		t.Fatalf("append after close: %v", err)
	}
	db = reopenDB(t, cfg)
	if again := db.Status(acme).Opening; again == 0 || again == first {
		t.Fatalf("openings are %d and %d", first, again)
	}
	expectHeld(t, db, `{__name__="up"}`, sample{start.UnixMilli(), 1})
}

func TestKeysAreFileNames(t *testing.T) {
	for _, k := range []Key{{"a", 0}, {"a.b", 1}, {"A:b@c=d+e-f_g.7", math.MaxUint64}} {
		if got, ok := ParseKey(k.String()); !ok || got != k {
			t.Errorf("%v comes back as %v, %v", k, got, ok)
		}
	}
	for _, name := range []string{"", "a", ".1", "a.", "a.x", "a.01", "a.-1", "../a.1", "a/b.1", ".a.1", "gaps.json", "a\x00.1"} {
		if k, ok := ParseKey(name); ok {
			t.Errorf("%q is taken for %v", name, k)
		}
	}
	db := openDB(t)
	db.SetTenants([]Settings{{Key: Key{Tenant: "../x"}}}, []Key{{Tenant: "../y"}})
	if n := len(db.Keys()); n != 1 {
		t.Fatalf("%d keys", n)
	}
}

func TestRunEndsWithItsContext(t *testing.T) {
	testkit.Long(t)
	ctx, stop := newContext(t)
	db := openDB(t, func(c *Config) {
		c.SyncEvery, c.BlockDuration = time.Millisecond, time.Second
	})
	done := make(chan error, 1)
	go func() { done <- db.Run(ctx) }()
	now := time.Now().UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{now - 5000, 1}}})
	testkit.Until(t, "the window is cut", func() bool { return len(blocksOf(t, db)) == 1 })
	testkit.Until(t, "the log is synced", func() bool { return db.state.lastSync() >= now })
	stop()
	require.NoError(t, <-done)
}

// A restored tenant has all its samples, even after a compaction while it was deleted.
func TestADeletedTenantIsKeptAndNotServed(t *testing.T) {
	db := openDB(t)
	now := time.Now().UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{now - 1, 1}}})
	db.SetTenants([]Settings{{Key: acme, Deleted: true}}, nil)
	if _, _, err := db.Append(t.Context(), acme, shareOf(series{metric("up"), []sample{{now, 2}}}), false, false, make([]Outcome, 1)); !errors.Is(err, ErrUnknownTenant) {
		t.Errorf("append: %v", err)
	}
	if _, err := db.ChunkQuerier(acme, 0, math.MaxInt64); !errors.Is(err, ErrUnknownTenant) {
		t.Errorf("query: %v", err)
	}
	require.NoError(t, db.Cut(t.Context(), acme))
	if _, bytes := db.Usage().Size(acme, nil); bytes == 0 {
		t.Error("it takes no room")
	}
	db.SetTenants([]Settings{{Key: acme}}, nil)
	mustStore(t, db, series{metric("up"), []sample{{now, 2}}})
	expectHeld(t, db, `{__name__="up"}`, sample{now - 1, 1}, sample{now, 2})
}
