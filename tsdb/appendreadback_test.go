package tsdb

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// Wherever the TSDB has moved a sample, a retry is recognized, a different value is a conflict, and
// a missing sample in between is stored.
func TestRepeatsAreComparedWhereverTheSamplesAre(t *testing.T) {
	testkit.Long(t)
	const n, step = 260, 10_000 // these samples span 43 minutes and fill more than two chunks
	base := start.UnixMilli()
	live := func(at int64) sample { return sample{at, float64(at % 1009)} }
	var inOrder, late, missing, other []sample
	for k := range int64(n) {
		inOrder = append(inOrder, live(base+k*step))
		late = append(late, live(base+k*step+3000))
		missing = append(missing, live(base+k*step+6000))
		other = append(other, sample{base + k*step + 6000, -1})
	}
	// The labels of the series "up" are a subset of another series' labels, and that series sorts
	// first in a block.
	up, longer := metric("up"), append(appendPair(nil, "A", "x"), metric("up")...)
	for name, move := range map[string]func(*testing.T, *DB, *clock){
		"head":            func(*testing.T, *DB, *clock) {},
		"files of chunks": func(_ *testing.T, db *DB, _ *clock) { db.mapAll() },
		"blocks":          func(t *testing.T, db *DB, _ *clock) { require.NoError(t, db.Cut(t.Context(), acme)) },
		"head and blocks": func(t *testing.T, db *DB, _ *clock) { require.NoError(t, cutLateOnly(t, engineOf(t, db))) },
		"archive": func(t *testing.T, db *DB, c *clock) {
			require.NoError(t, db.Cut(t.Context(), acme))
			for k := range 6 {
				c.advance(2 * time.Hour)
				mustStore(t, db, series{metric("later"), []sample{{c.now().UnixMilli(), float64(k)}}})
				require.NoError(t, db.Cut(t.Context(), acme))
			}
			tenant, err := db.find(acme)
			require.NoError(t, err)
			require.NotEmpty(t, tenant.archive.within(base, base+n*step))
		},
		"blocks, and the series is new in the head": func(t *testing.T, db *DB, _ *clock) {
			require.NoError(t, db.Cut(t.Context(), acme))
			require.Zero(t, db.Series(acme))
			mustStore(t, db, series{metric("before it"), []sample{{base + n*step, 1}}}, series{up, []sample{live(base + n*step)}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newClock(start.Add(time.Hour))
			db := openDB(t, withClock(c, 2*time.Hour))
			mustStore(t, db, series{up, inOrder}, series{longer, other})
			mustStore(t, db, series{up, late})
			move(t, db, c)
			before := db.LateSamples()
			for _, held := range [][]sample{inOrder, late} {
				changed := slices.Clone(held)
				for k := range changed {
					changed[k].v++
				}
				expectEach(t, write(t, db, true, series{up, changed}), Conflict)
				expectEach(t, write(t, db, true, series{up, held}), Stored)
			}
			if n := db.LateSamples() - before; n != 0 {
				t.Errorf("%d samples were appended again", n)
			}
			expectEach(t, write(t, db, true, series{up, missing}), Stored)
			want := slices.Concat(inOrder, late, missing)
			slices.SortFunc(want, func(a, b sample) int { return int(a.t - b.t) })
			got := held(t, db, acme)[`{__name__="up"}`]
			if len(got) > len(want) && got[len(got)-1] == live(base+n*step) {
				got = got[:len(want)]
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%d samples are held, not the %d that were stored", len(got), len(want))
			}
		})
	}
}

// While an out-of-order sample waits for a compaction, its series is removed from the head and
// recreated.
func TestALateSampleFindsItsSeriesUnderAnotherReference(t *testing.T) {
	db, base := openDB(t), start.UnixMilli()
	up := func(at int64, v float64) series { return series{metric("up"), []sample{{at, v}}} }
	mustStore(t, db, up(base, 1))
	mustStore(t, db, up(base-9, 1))
	e, cut := engineOf(t, db), make(chan struct{})
	e.setOOOCutDone(cut)
	out := make([]Outcome, 1)
	var late lateSamples
	require.NoError(t, db.appendWith(t.Context(), acme, func(ctx context.Context, e *engine) (err error) {
		late, err = e.appendShare(ctx, shareOf(up(base-5, 2)), true, false, out)
		return err
	}))
	require.Len(t, late.samples, 1)
	close(cut)
	require.NoError(t, db.Cut(t.Context(), acme))
	require.Zero(t, db.Series(acme))
	mustStore(t, db, series{metric("other"), []sample{{base + 1, 1}}}, up(base+1, 1))
	mustStore(t, db, up(base-5, 3))
	require.NoError(t, db.appendWith(t.Context(), acme, func(ctx context.Context, e *engine) error {
		_, err := e.appendRefused(ctx, late.samples, true, out)
		return err
	}))
	expect(t, out, Conflict)
}

// Looking up retried samples in a block repeatedly reads postings lists that many series share,
// which exercises the postings cache.
func TestRepeatsOfManySeriesAreFoundInABlock(t *testing.T) {
	db := openDB(t)
	s, _ := scrape(longPostings/4 + 100)
	mustStore(t, db, s.all...)
	require.NoError(t, db.Cut(t.Context(), acme))
	expectEach(t, write(t, db, true, s.all...), Stored)
	for i := range s.all {
		s.all[i].samples[0].v++
	}
	expectEach(t, write(t, db, true, s.all...), Conflict)
	require.Zero(t, db.LateSamples())
}

// Writes that are not retries may store two different values for one timestamp. Retrying either
// value is not a conflict.
func TestBothOfTwoValuesAreKnown(t *testing.T) {
	db, base := openDB(t), start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{base, 1}, {base + 1, 1}}})
	mustStore(t, db, series{metric("up"), []sample{{base, 2}}})
	for _, v := range []float64{1, 2} {
		expect(t, write(t, db, true, series{metric("up"), []sample{{base, v}}}), Stored)
	}
	expect(t, write(t, db, true, series{metric("up"), []sample{{base, 3}}}), Conflict)
}

// A sample that retention has deleted no longer counts as stored.
func TestAnExpiredSampleIsStoredAgain(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db := openDB(t, withClock(c, 10*time.Second))
	old := windows(t, db, c, 6, 10*time.Second)[0]
	mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 9}}})
	up := series{metric("up"), []sample{{old.t, old.v + 1}}}
	expect(t, write(t, db, true, up), Conflict)
	db.SetTenants([]Settings{{Key: acme, Retention: 30 * time.Second}}, nil)
	db.retainAll(t.Context())
	expect(t, write(t, db, true, up), Stored)
	if got := held(t, db, acme)[`{__name__="up"}`]; got[0] != up.samples[0] {
		t.Fatalf("held: %v", got)
	}
}

// A retried sample is looked up first in the head and then in the blocks. It must be found even if
// a compaction moves it to a block between the two steps.
func TestTheHeadIsReadBeforeTheBlocks(t *testing.T) {
	endCut := func() {}
	db, at := openDB(t, func(c *Config) { c.headRead = func() { endCut() } }), start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{at, 1}}})
	e, cut := engineOf(t, db), make(chan error, 1)
	e.cfg.blockTurn <- struct{}{} // hold the semaphore so that the compaction waits
	go func() { cut <- db.Cut(t.Context(), acme) }()
	testkit.Until(t, "the cut has begun", func() bool {
		end, _ := e.db.Head().AppendableMinValidTime()
		return end > at
	})
	endCut = sync.OnceFunc(func() {
		<-e.cfg.blockTurn
		require.NoError(t, <-cut)
		require.Zero(t, e.db.Head().NumSeries())
	})
	expect(t, write(t, db, true, series{metric("up"), []sample{{at, 2}}}), Conflict)
	require.Len(t, e.db.Blocks(), 1)
}

// Compactions move samples to blocks while retried samples are being compared with the stored ones.
func TestRepeatsAreComparedDuringCuts(t *testing.T) {
	testkit.Long(t)
	db, base := openDB(t), start.UnixMilli()
	var done atomic.Bool
	var cuts sync.WaitGroup
	defer cuts.Wait()
	defer done.Store(true)
	cuts.Go(func() {
		for !done.Load() {
			if err := db.Cut(t.Context(), acme); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for n := range int64(150) {
		var one, other []series
		for i := range int64(20) {
			labels := metric("up", "i", string(rune('a'+i)))
			all := []sample{{base + n*1000, 1}, {base + n*1000 - 500, 2}} // the second sample is out of order
			one = append(one, series{labels, all})
			other = append(other, series{labels, []sample{{all[0].t, 3}, {all[1].t, 4}}})
		}
		expectEach(t, write(t, db, n%2 == 0, one...), Stored)
		for range 3 {
			expectEach(t, write(t, db, true, one...), Stored)
			expectEach(t, write(t, db, true, other...), Conflict)
		}
	}
	for name, all := range held(t, db, acme) {
		if len(all) != 300 {
			t.Errorf("%s has %d samples, not 300", name, len(all))
		}
	}
}
