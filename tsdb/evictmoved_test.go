package tsdb

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// hosts returns n series with one sample each.
func hosts(n int, at int64, v float64) []series {
	all := make([]series, n)
	for i := range all {
		all[i] = series{metric("up", "i", fmt.Sprint(i)), []sample{{at, v}}}
	}
	return all
}

func host(i int) string { return fmt.Sprintf(`{__name__="up", i="%d"}`, i) }

// these returns a predicate that matches the label hashes of the given series.
func these(all ...series) func(uint64) bool {
	set := map[uint64]bool{}
	for _, s := range all {
		set[xxhash.Sum64(s.labels)] = true
	}
	return func(h uint64) bool { return set[h] }
}

func everything(uint64) bool { return true }

func evict(t testing.TB, db *DB, gone func(uint64) bool, want Evicted) {
	t.Helper()
	got, err := db.EvictMoved(t.Context(), acme, 0, gone)
	if err != nil || got != want {
		t.Fatalf("evicted %+v, error %v; want %+v", got, err, want)
	}
}

// sameHeld asserts that the DB stores exactly the wanted samples, without duplicates.
func sameHeld(t testing.TB, db *DB, want map[string][]sample) {
	t.Helper()
	got := held(t, db, acme)
	if len(got) != len(want) {
		t.Fatalf("%d series are held, not %d", len(got), len(want))
	}
	for name, samples := range want {
		if !slices.Equal(got[name], samples) {
			t.Fatalf("%s holds %v, not %v", name, got[name], samples)
		}
	}
}

func TestEvictedSeriesAreReadAsBefore(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: time.Minute}
	db := reopenDB(t, cfg)
	base := start.UnixMilli()
	// Write samples for two block time ranges, the second one unfinished, and some out-of-order
	// samples.
	for k := range int64(9) {
		mustStore(t, db, hosts(100, base+k*10_000, float64(k))...)
	}
	mustStore(t, db, hosts(60, base+5_000, 50)...)
	want := held(t, db, acme)
	if got, err := db.EvictMoved(t.Context(), acme, 40, these(hosts(40, 0, 0)...)); err != nil || got != (Evicted{Found: 40}) || db.Series(acme) != 100 {
		t.Fatalf("no more than wanted, and evicted %+v, error %v", got, err)
	}
	evict(t, db, these(hosts(40, 0, 0)...), Evicted{40, 40})
	if n := db.Series(acme); n != 60 {
		t.Fatalf("%d series in the head", n)
	}
	sameHeld(t, db, want)
	selected := 0
	for _, b := range blocksOf(t, db) {
		if b.Compaction.FromSelectedSeries() {
			selected++
		}
	}
	if selected != 2 {
		t.Fatalf("%d blocks of selected series for two windows", selected)
	}
	// The eviction blocks end in the future. The next start must not treat that as the head's
	// truncation time and discard the WAL samples of the remaining series.
	for range 2 {
		closeDB(t, db)
		db = reopenDB(t, cfg)
		sameHeld(t, db, want)
		if n := db.Series(acme); n != 60 {
			t.Fatalf("%d series in the head after a start", n)
		}
	}
	// A regular head compaction writes the remaining series.
	c.advance(5 * time.Minute)
	db.cutDue(t.Context())
	if n := db.Series(acme); n != 0 {
		t.Fatalf("%d series in the head after the cut", n)
	}
	sameHeld(t, db, want)
	closeDB(t, db)
	db = reopenDB(t, cfg)
	sameHeld(t, db, want)
	// Retention deletes the blocks of evicted series like any other block.
	c.advance(time.Hour)
	db.SetTenants([]Settings{{Key: acme, Retention: time.Minute}}, nil)
	db.retainAll(t.Context())
	if blocks := blocksOf(t, db); len(blocks) != 0 {
		t.Fatalf("left are %+v", blocks)
	}
}

// A slot may move back, and senders retry shares. The cached references then point to series that
// no longer exist, and new series have been created since.
func TestWritesAfterAnEvictionGoToTheirSeries(t *testing.T) {
	testkit.Long(t)
	db, base := openDB(t), start.UnixMilli()
	mustStore(t, db, hosts(50, base, 1)...)
	evict(t, db, these(hosts(25, 0, 0)...), Evicted{25, 25})
	mustStore(t, db, series{metric("new"), []sample{{base, 7}}}) // this series gets the next reference
	mustStore(t, db, hosts(50, base+10, 2)...)
	// Samples that are already in the block may be sent again.
	expect(t, write(t, db, true, hosts(50, base, 1)...), repeatOutcome(Stored, 50)...)
	check := func() {
		t.Helper()
		for i := range 50 {
			expectHeld(t, db, host(i), sample{base, 1}, sample{base + 10, 2})
		}
		expectHeld(t, db, `{__name__="new"}`, sample{base, 7})
	}
	check()
	if n := db.Series(acme); n != 51 {
		t.Fatalf("%d series in the head", n)
	}
	// Evict the series again, together with their new samples.
	evict(t, db, these(hosts(25, 0, 0)...), Evicted{25, 25})
	check()
	require.NoError(t, db.Cut(t.Context(), acme))
	check()
}

// Series references assigned after a restart must not be confused with the references of evicted
// series.
func TestReferencesOfEvictedSeriesAreNotReusedAfterAStart(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: time.Minute}
	db := reopenDB(t, cfg)
	base := start.UnixMilli()
	want := map[string][]sample{}
	for round := range int64(4) {
		at := base + round*20_000
		for k := range int64(150) { // more samples than fit in one chunk, so that some are m-mapped
			all := []series{{metric("up", "round", fmt.Sprint(round)), []sample{{at + k*100, float64(k)}}}}
			mustStore(t, db, all...)
			want[fmt.Sprintf(`{__name__="up", round="%d"}`, round)] = append(want[fmt.Sprintf(`{__name__="up", round="%d"}`, round)], all[0].samples[0])
		}
		engineOf(t, db).db.ForceHeadMMap()
		evict(t, db, everything, Evicted{1, 1})
		closeDB(t, db)
		db = reopenDB(t, cfg)
		sameHeld(t, db, want)
	}
	c.advance(10 * time.Minute)
	db.cutDue(t.Context())
	for range 2 {
		closeDB(t, db)
		db = reopenDB(t, cfg)
		sameHeld(t, db, want)
	}
}

// Writers keep appending while all series are evicted repeatedly. No sample that arrives between
// selecting and dropping a series may be lost.
func TestAnEvictionDuringWritesLosesNothing(t *testing.T) {
	testkit.Long(t)
	db, base := openDB(t), start.UnixMilli()
	const writers, rounds, each = 3, 400, 40
	var wait sync.WaitGroup
	done := make(chan struct{})
	for w := range writers {
		wait.Go(func() {
			all := make([]series, each)
			for n := range int64(rounds) {
				for i := range all {
					all[i] = series{metric("up", "i", fmt.Sprint(i), "w", fmt.Sprint(w)), []sample{{base + n*100, float64(n)}}}
				}
				if n%7 == 3 { // make some samples out of order
					all[0].samples[0].t -= 250
				}
				s := shareOf(all...)
				out := make([]Outcome, each)
				if _, _, err := db.Append(t.Context(), acme, s, false, false, out); err != nil {
					t.Error(err)
					return
				}
				expectEach(t, out, Stored)
			}
		})
	}
	go func() { wait.Wait(); close(done) }()
	let, odd := 0, false
	for going := true; going; {
		select {
		case <-done:
			going = false
		default:
		}
		odd = !odd
		got, err := db.EvictMoved(t.Context(), acme, 0, func(h uint64) bool { return odd || h%2 == 0 })
		if err != nil {
			t.Error(err)
		}
		let += got.Series
	}
	if let == 0 {
		t.Fatal("nothing was evicted")
	}
	all := held(t, db, acme)
	for w := range writers {
		for i := range each {
			got := all[fmt.Sprintf(`{__name__="up", i="%d", w="%d"}`, i, w)]
			if len(got) != rounds {
				t.Fatalf("writer %d: %d samples of %d are held of series %d", w, len(got), rounds, i)
			}
			if !slices.IsSortedFunc(got, func(a, b sample) int { return int(a.t - b.t) }) {
				t.Fatalf("writer %d: series %d is not in order", w, i)
			}
		}
	}
}

// After a time range was partly compacted, its next block starts where the previous block ended,
// even if a block of evicted series ends later.
func TestAnEvictionDoesNotMoveWhereTheHeadWasCut(t *testing.T) {
	c := newClock(start)
	db := openDB(t, withClock(c, time.Minute))
	base := start.UnixMilli()
	mustStore(t, db, hosts(2, base, 1)...)
	require.NoError(t, db.Cut(t.Context(), acme))
	mustStore(t, db, hosts(2, base+10_000, 2)...)
	evict(t, db, these(hosts(1, 0, 0)...), Evicted{1, 1})
	if end := engineOf(t, db).blocksEnd(); end != base+1 {
		t.Fatalf("the head was cut at %d, not %d", end, base+1)
	}
	c.advance(time.Hour)
	db.cutDue(t.Context())
	var cut []int64
	for _, b := range blocksOf(t, db) {
		if !b.Compaction.FromSelectedSeries() {
			cut = append(cut, b.MinTime, b.MaxTime)
		}
	}
	if want := []int64{base, base + 1, base + 1, base + 60_000}; !slices.Equal(cut, want) {
		t.Fatalf("blocks are %v, not %v", cut, want)
	}
	for i := range 2 {
		expectHeld(t, db, host(i), sample{base, 1}, sample{base + 10_000, 2})
	}
}

// The WAL of a head whose series were all evicted is truncated on the usual schedule.
func TestLogOfAnEmptiedHeadIsTruncated(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BlockDuration: time.Minute}
	db := reopenDB(t, cfg)
	base := start.UnixMilli()
	mustStore(t, db, hosts(50, base, 1)...)
	mustStore(t, db, hosts(50, base+10_000, 2)...)
	want := held(t, db, acme)
	evict(t, db, everything, Evicted{50, 50})
	closeDB(t, db)
	db = reopenDB(t, cfg)
	head := engineOf(t, db).db.Head()
	if n := head.NumSeries(); n != 0 {
		t.Fatalf("%d series", n)
	}
	if head.MinTime() != base {
		t.Fatalf("the log begins at %d, not %d", head.MinTime(), base)
	}
	for range 4 { // each WAL truncation removes two thirds of the segments
		c.advance(2 * time.Minute)
		db.cutDue(t.Context())
	}
	if head.MinTime() <= base+10_000 {
		t.Fatalf("the log begins at %d still", head.MinTime())
	}
	c.advance(time.Minute)
	e := engineOf(t, db)
	e.cutting.Lock()
	defer e.cutting.Unlock()
	if windows, err := e.cutDue(t.Context(), dueWindow(e.offset, c.now(), db.cfg.BlockDuration)); err != nil || windows != 0 {
		t.Fatalf("%d windows of nothing cut, error %v", windows, err)
	}
	sameHeld(t, db, want)
}

func TestRepairedLogDeclaresGapBesideEvictedSeries(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now}
	db := reopenDB(t, cfg)
	base := start.UnixMilli()
	mustStore(t, db, hosts(2, base, 1)...)
	evict(t, db, these(hosts(1, 0, 0)...), Evicted{1, 1})
	segments, err := filepath.Glob(filepath.Join(db.Path(acme), walName, "0*"))
	if err != nil || len(segments) == 0 {
		t.Fatalf("segments %v, error %v", segments, err)
	}
	closeDB(t, db)
	b, err := os.ReadFile(segments[0])
	require.NoError(t, err)
	b[8] ^= 0xff
	require.NoError(t, os.WriteFile(segments[0], b, 0o600))
	c.advance(time.Hour) // even after this hour, the end time of the evicted series' block is an hour in the future
	db = reopenDB(t, cfg)
	gaps := db.Status(acme).Gaps
	if len(gaps) != 1 || gaps[0].Mint > base || gaps[0].Maxt != c.now().UnixMilli() {
		t.Fatalf("gaps are %v, and the log is gone from %d on", gaps, base)
	}
}

// Short queries overlap so that one is always open. Without pausing new queries, the TSDB would
// wait forever to drop the series.
func TestAnEvictionEndsWhileQueriesRun(t *testing.T) {
	testkit.Long(t)
	db, base := openDB(t), start.UnixMilli()
	mustStore(t, db, hosts(50, base, 1)...)
	end := make(chan struct{})
	var wait sync.WaitGroup
	for range 6 {
		wait.Go(func() {
			for {
				q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
				if err != nil {
					t.Error(err)
					return
				}
				if n := seriesIn(t, q); n != 50 {
					t.Errorf("%d series are read", n)
				}
				hold := time.NewTimer(100 * time.Millisecond)
				<-hold.C
				q.Close()
				select {
				case <-end:
					return
				default:
				}
			}
		})
	}
	testkit.Until(t, "readers are open", func() bool {
		tn, _ := db.find(acme)
		tn.mu.Lock()
		defer tn.mu.Unlock()
		return tn.engine.users >= 6
	})
	evict(t, db, these(hosts(25, 0, 0)...), Evicted{25, 25})
	close(end)
	wait.Wait()
	if n := db.Series(acme); n != 25 {
		t.Fatalf("%d series in the head", n)
	}
}

func seriesIn(t testing.TB, q storage.ChunkQuerier) (n int) {
	set := q.Select(t.Context(), false, nil, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "up"))
	for set.Next() {
		n++
	}
	if set.Err() != nil {
		t.Error(set.Err())
	}
	return n
}
