package tsdb

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// unreadableBlock adds a block that the operating system cannot read to the TSDB's directory. All
// compactions fail until it is removed.
func unreadableBlock(t require.TestingT, db *DB) (remove func()) {
	id := ulid.MustNew(1, nil)
	dir := filepath.Join(db.Path(acme), id.String())
	chunks := filepath.Join(dir, blockdir.ChunksName)
	require.NoError(t, errors.Join(os.Mkdir(dir, 0o700), os.Symlink(chunks, chunks), // a symlink loop makes the chunks directory unreadable
		durable.WriteJSON(filepath.Join(dir, blockdir.MetaName), promtsdb.BlockMeta{ULID: id, MaxTime: 1, Version: 1})))
	return func() {
		require.NoError(t, os.RemoveAll(dir))
	}
}

func cutLateOnly(t testing.TB, e *engine) error {
	t.Helper()
	e.cutting.Lock()
	defer e.cutting.Unlock()
	return e.cutOutOfOrder(t.Context())
}

// killed opens a copy of the DB's files, as if the process had just been killed.
func killed(t *testing.T, db *DB) *DB {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS(db.cfg.Dir)))
	return reopenDB(t, Config{Dir: dir, MinFree: -1, Now: db.cfg.Now})
}

// tryLate writes an out-of-order sample that may be refused, and adds it to the expected samples if
// it was stored.
func tryLate(t *testing.T, db *DB, s sample, want []sample) []sample {
	t.Helper()
	out := []Outcome{99}
	_, _, err := db.Append(t.Context(), acme, shareOf(series{metric("up"), []sample{s}}), false, false, out)
	if out[0] == Stored && err == nil {
		return append(want, s)
	}
	if out[0] != Failed || !errors.Is(err, errOOOCutFailed) {
		t.Fatalf("outcome %v, error %v", out[0], err)
	}
	return want
}

// If the process is killed at any time after a failed out-of-order compaction, all acknowledged
// samples survive.
func TestLateSamplesSurviveAFailedCut(t *testing.T) {
	testkit.Long(t)
	for _, way := range []string{"the next cut", "the next start"} {
		t.Run(way, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: newClock(start).now}
			db, base := reopenDB(t, cfg), start.UnixMilli()
			want := []sample{{base, 1}, {base - 9, 9}}
			mustStore(t, db, series{metric("up"), want[:1]})
			mustStore(t, db, series{metric("up"), want[1:]})
			remove := unreadableBlock(t, db)
			if err := cutLateOnly(t, engineOf(t, db)); err == nil {
				t.Fatal("the cut has not failed")
			}
			remove()
			want = tryLate(t, db, sample{base - 8, 8}, want)
			contains(t, killed(t, db), want)

			// In-order samples and already stored samples are still accepted.
			want = append(want, sample{base + 1, 2})
			mustStore(t, db, series{metric("up"), want})
			contains(t, killed(t, db), want)

			if way == "the next start" {
				closeDB(t, db)
				db = reopenDB(t, cfg)
			} else {
				db.cutDue(t.Context())
			}
			late := sample{base - 7, 7}
			mustStore(t, db, series{metric("up"), []sample{late}})
			contains(t, killed(t, db), append(want, late))
		})
	}
}

// The disk may fill up after the space check. The engine is then abandoned without data loss, and a
// write that waited for the compaction does not use it.
func TestAnEngineThatCannotCutLateSamplesIsGivenUp(t *testing.T) {
	testkit.Long(t)
	db := New(Config{Dir: t.TempDir(), MinFree: -1})
	db.SetTenants([]Settings{{Key: acme}}, nil)
	require.NoError(t, db.Open(t.Context()))
	base := start.UnixMilli()
	mustStore(t, db, noisy(base, 400)...)
	db.mapAll() // m-mapping the full chunks creates a head chunk file

	// Write more chunks than fit in the chunk file's write buffer.
	var live, late []series
	for i := range 300 {
		one := series{labels: metric("late", "i", fmt.Sprintf("%03d", i))}
		live = append(live, series{one.labels, []sample{{base, 1}}})
		for k := range int64(30) {
			one.samples = append(one.samples, sample{base - 9000 + k, math.Sqrt(float64(int64(i)*k + 7))})
		}
		late = append(late, one)
	}
	mustStore(t, db, live...)
	mustStore(t, db, late...)
	want := held(t, db, acme)
	e := engineOf(t, db)
	repair := breakLog(t, filepath.Join(db.Path(acme), "chunks_head"))
	if err := cutLateOnly(t, e); !errors.Is(err, ErrGivenUp) {
		t.Fatalf("error %v", err)
	}
	repair()
	out := make([]Outcome, 1)
	if _, _, err := db.Append(t.Context(), acme, shareOf(series{metric("up"), []sample{{base - 1, 1}}}), false, false, out); err == nil || out[0] != Failed {
		t.Errorf("a late sample to an engine that was given up: %v, %v", out[0], err)
	}
	openAgain(t, db)
	sameHeld(t, db, want)
	mustStore(t, db, noisy(base-500, 1)...)
	closeDB(t, db)
	unclosed = append(unclosed, goleak.IgnoreCurrent())
}

// The TSDB restarts its chunk file numbers at 1 after removing all files. New out-of-order samples
// must not be mistaken for samples that are already in a block.
func TestLateSamplesAfterARestartAreCutLikeOthers(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now}
	db := reopenDB(t, cfg)
	var want []sample
	window := func(late int) {
		now := c.now().UnixMilli()
		for k := range late {
			want = append(want, sample{now - 3600_000 + int64(k)*1000, 1})
		}
		mustStore(t, db, series{metric("up"), []sample{{now, 1}}})
		mustStore(t, db, series{metric("up"), want[len(want)-late:]})
		want = append(want, sample{now, 1})
		c.advance(4 * time.Hour)
	}
	window(100)
	db.cutDue(t.Context())
	closeDB(t, db)
	db = reopenDB(t, cfg)
	window(0)
	db.cutDue(t.Context())
	window(100)
	expectHeld(t, db, `{__name__="up"}`, want...)
	db.cutDue(t.Context())
	expectHeld(t, db, `{__name__="up"}`, want...)
}

// While the clock was briefly ahead, the head was compacted up to that future time. Samples that
// arrive after the correction are out of order for the TSDB, and must still be compacted on
// schedule.
func TestSamplesAreCutAfterTheClockWasAhead(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db, base := openDB(t, withClock(c, 2*time.Hour)), start.UnixMilli()
	want := []sample{{base - 9, 9}, {base, 1}}
	mustStore(t, db, series{metric("up"), want[1:]})
	mustStore(t, db, series{metric("up"), want[:1]})
	c.advance(100 * time.Hour)
	db.cutDue(t.Context())
	c.advance(-100 * time.Hour)
	for range 3 {
		c.advance(2 * time.Hour)
		want = append(want, sample{c.now().UnixMilli(), 2})
		mustStore(t, db, series{metric("up"), want[len(want)-1:]})
	}
	before := len(blocksOf(t, db))
	c.advance(4 * time.Hour)
	db.cutDue(t.Context())
	if n := len(blocksOf(t, db)); n == before || db.Series(acme) != 0 {
		t.Errorf("%d blocks as before, and %d series in the head", n, db.Series(acme))
	}
	expectHeld(t, db, `{__name__="up"}`, want...)
}
