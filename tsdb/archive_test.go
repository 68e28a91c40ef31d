package tsdb

import (
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// openUnder counts this process's descriptors and memory maps of finished blocks under dir.
func openUnder(t testing.TB, dir string) (descriptors, maps int) {
	t.Helper()
	block := func(path string) bool {
		return strings.HasPrefix(path, dir) && (strings.HasSuffix(path, "/index") || strings.Contains(path, "/chunks/"))
	}
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		testkit.Missing(t, "/proc: "+err.Error())
	}
	for _, entry := range entries {
		if target, err := os.Readlink("/proc/self/fd/" + entry.Name()); err == nil && block(target) {
			descriptors++
		}
	}
	all, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		testkit.Missing(t, "/proc: "+err.Error())
	}
	for line := range strings.Lines(string(all)) {
		if at := strings.IndexByte(line, '/'); at >= 0 && block(strings.TrimSpace(line[at:])) {
			maps++
		}
	}
	return descriptors, maps
}

// windows stores one sample in each of n block time ranges, compacts them all, and
// returns the samples.
func windows(t testing.TB, db *DB, c *clock, n int, width time.Duration) []sample {
	t.Helper()
	var all []sample
	for k := range n {
		one := sample{c.now().UnixMilli(), float64(k)}
		mustStore(t, db, series{metric("up"), []sample{one}})
		all = append(all, one)
		c.advance(width)
	}
	c.advance(2 * width)
	db.cutDue(t.Context())
	db.retainAll(t.Context())
	return all
}

// The number of open files depends on the blocks being read, not on the blocks retained.
func TestOldBlocksAreOpenOnlyWhileTheyAreRead(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: 10 * time.Second}
	db := reopenDB(t, cfg)
	want := windows(t, db, c, 60, 10*time.Second)
	few := func(when string) {
		t.Helper()
		if descriptors, maps := openUnder(t, db.Path(acme)); descriptors > 4 || maps > 4 {
			t.Fatalf("%s: %d descriptors and %d maps of 60 blocks", when, descriptors, maps)
		}
	}
	few("after the cuts")
	expectHeld(t, db, `{__name__="up"}`, want...)
	if q, err := db.ChunkQuerier(acme, want[0].t, want[1].t); err != nil {
		t.Fatal(err)
	} else {
		require.NoError(t, q.Close())
	}
	if got := db.Status(acme).MinTime; got != want[0].t {
		t.Fatalf("the oldest sample is at %d, not %d", got, want[0].t)
	}
	closeDB(t, db)
	db = reopenDB(t, cfg)
	few("after a start")
	expectHeld(t, db, `{__name__="up"}`, want...)
	blocks, err := BlocksIn(db.Path(acme))
	if err != nil || len(blocks) != 60 {
		t.Fatalf("%d blocks are listed (%v)", len(blocks), err)
	}
	for _, b := range blocks {
		if _, err := os.Stat(filepath.Join(b.Dir, "index")); err != nil || b.MinTime == math.MinInt64 {
			t.Fatalf("listed as %+v: %v", b, err)
		}
	}
}

// asBefore moves blocks to the tenant's directory, where releases without an archive keep them.
func asBefore(t *testing.T, dir string, blocks []blockdir.Block) {
	t.Helper()
	if err := os.Remove(filepath.Join(dir, idleNoteName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	for _, b := range blocks {
		if filepath.Dir(b.Dir) == dir {
			continue
		}
		require.NoError(t, os.Rename(b.Dir, filepath.Join(dir, b.ULID.String())))
	}
}

// Earlier releases kept all blocks next to the WAL. The first start archives them, and may be
// interrupted after any block.
func TestBlocksOfEarlierReleasesAreArchived(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: 10 * time.Second}
	db := reopenDB(t, cfg)
	want := windows(t, db, c, 8, 10*time.Second)
	dir := db.Path(acme)
	blocks, err := BlocksIn(dir)
	if err != nil || len(blocks) != 8 {
		t.Fatalf("%d blocks (%v)", len(blocks), err)
	}
	for moved := range blocks {
		closeDB(t, db)
		if blocks, err = BlocksIn(dir); err != nil {
			t.Fatal(err)
		}
		asBefore(t, dir, blocks[moved:]) // simulate a crash after the first blocks were archived
		db = reopenDB(t, cfg)
		expectHeld(t, db, `{__name__="up"}`, want...)
		plain, err := filepath.Glob(filepath.Join(dir, "01*"))
		if err != nil || len(plain) != 1 || filepath.Base(plain[0]) != blocks[7].ULID.String() {
			t.Fatalf("the TSDB's directory has %v (%v), not only the newest block", plain, err)
		}
		if n := db.Series(acme); n != 0 {
			t.Fatalf("%d series came back out of the log", n)
		}
	}
}

// Retried samples are checked against archived blocks: the same value is Stored, and a different
// value is a Conflict.
func TestArchivedSamplesAreReadBack(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db := openDB(t, withClock(c, 10*time.Second))
	db.SetTenants([]Settings{{Key: acme}}, nil)
	want := windows(t, db, c, 6, 10*time.Second)
	now := c.now().UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{now, 99}}})
	old := want[1]
	expect(t, write(t, db, false, series{metric("up"), []sample{old}}), Stored)
	expect(t, write(t, db, true, series{metric("up"), []sample{{old.t, old.v + 1}}}), Conflict)
	expectHeld(t, db, `{__name__="up"}`, append(want, sample{now, 99})...)
}

// A tenant's minimum time must take archived blocks into account, because readers do not query
// anything older than that time.
func TestTheOldestSampleMayBeArchived(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db := openDB(t, withClock(c, 10*time.Second))
	want := windows(t, db, c, 6, 10*time.Second)
	mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 99}}})
	if got := db.Status(acme).MinTime; got != want[0].t {
		t.Fatalf("with a sample in the head the oldest is at %d, not %d", got, want[0].t)
	}
}

// Readers share one open block, and can finish reading it after it is removed.
func TestReadersKeepABlockThatIsRemoved(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db := openDB(t, withClock(c, 10*time.Second))
	want := windows(t, db, c, 6, 10*time.Second)
	q, err := db.ChunkQuerier(acme, want[0].t, want[0].t)
	require.NoError(t, err)
	db.SetTenants([]Settings{{Key: acme, Retention: time.Second}}, nil)
	db.retainAll(t.Context())
	if n := countSamples(t, q); n != 1 {
		t.Errorf("%d samples of the removed block", n)
	}
	require.NoError(t, q.Close())
	db.retainAll(t.Context()) // the newest block is kept while a query has its TSDB open
	if n := len(held(t, db, acme)); n != 0 {
		t.Errorf("%d series are left", n)
	}
	db.cfg.Blocks.closeIdle(time.Now().Add(time.Hour))
	if descriptors, maps := openUnder(t, db.Path(acme)); descriptors+maps != 0 {
		t.Errorf("%d descriptors and %d maps are left", descriptors, maps)
	}
}

func countSamples(t *testing.T, q storage.ChunkQuerier) (n int) {
	t.Helper()
	set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	for set.Next() {
		it := set.At().Iterator(nil)
		for it.Next() {
			n += it.At().Chunk.NumSamples()
		}
	}
	if set.Err() != nil {
		t.Fatal(set.Err())
	}
	return n
}

// A query fails if too many blocks are open, and succeeds once other queries have closed their
// blocks.
func TestTooManyOldBlocksFailAQuery(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	limits := &oslimit.Limits{Fake: func() oslimit.Usage { return oslimit.Usage{Descriptors: 10, MaxDescriptors: 20, MaxMaps: 1000} }}
	db := openDB(t, withClock(c, 10*time.Second), func(cfg *Config) { cfg.Limits = limits })
	want := windows(t, db, c, 10, 10*time.Second)
	first, err := db.ChunkQuerier(acme, want[0].t, want[3].t)
	require.NoError(t, err)
	if _, err := db.ChunkQuerier(acme, want[4].t, want[8].t); !errors.Is(err, ErrManyBlocks) {
		t.Fatalf("error %v", err)
	}
	require.NoError(t, first.Close())
	second, err := db.ChunkQuerier(acme, want[5].t, want[8].t)
	require.NoError(t, err)
	if n := countSamples(t, second); n != 4 {
		t.Errorf("%d samples", n)
	}
	require.NoError(t, second.Close())
}

// Memory maps are counted only every few seconds. If closed blocks still counted until then, a
// burst of queries would cause further reads and writes to be refused.
func TestClosedBlocksDoNotCountAgainstTheLimits(t *testing.T) {
	testkit.Long(t)
	c, limits := newClock(start), oslimit.New()
	db := openDB(t, withClock(c, 10*time.Second), func(cfg *Config) { cfg.Limits = limits })
	want := windows(t, db, c, 10, 10*time.Second)
	before := limits.Usage().Maps
	for range 50 {
		q, err := db.ChunkQuerier(acme, want[0].t, want[5].t)
		require.NoError(t, err)
		require.NoError(t, q.Close())
		db.cfg.Blocks.closeIdle(time.Now().Add(time.Hour))
	}
	require.Less(t, limits.Usage().Maps-before, int64(200), "600 files were opened and closed")
}
