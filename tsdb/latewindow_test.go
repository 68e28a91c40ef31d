package tsdb

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// A tenant whose newest sample is a day in the future immediately accepts current samples, for
// example after its sender's clock was corrected.
func TestASampleOfTheFutureBlocksNoOther(t *testing.T) {
	for _, repeat := range []bool{false, true} {
		db, now := openDB(t), start.UnixMilli()
		ahead := sample{now + (24 * time.Hour).Milliseconds(), 1}
		mustStore(t, db, series{metric("ahead"), []sample{ahead}}, series{metric("up"), []sample{ahead}})
		expect(t, write(t, db, repeat, series{metric("up"), []sample{{now, 2}}}, series{metric("new"), []sample{{now, 3}}}), Stored, Stored)
		expectHeld(t, db, `{__name__="up"}`, sample{now, 2}, ahead)
		expectHeld(t, db, `{__name__="new"}`, sample{now, 3})
	}
}

// A backlog from an outage arrives while the tenant receives live samples and its head is
// compacted.
func TestABacklogIsHeldDuringLiveWrites(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	db := openDB(t, withClock(c, 2*time.Hour))
	const step = 5 * 60_000
	var live, late []sample
	at := start.Add(-12 * time.Hour).UnixMilli()
	for i := 0; at < start.UnixMilli(); i++ {
		now := c.now().UnixMilli()
		live = append(live, sample{now, float64(i)})
		late = append(late, sample{at, float64(-i)}, sample{at + step/2, float64(-i)})
		mustStore(t, db, series{metric("live"), live[len(live)-1:]})
		expect(t, write(t, db, i%5 == 4, series{metric("late"), late[len(late)-2:]}), Stored, Stored)
		if i%40 == 30 {
			require.NoError(t, db.Cut(t.Context(), acme))
		}
		at += step
		c.advance(time.Minute)
	}
	expectHeld(t, db, `{__name__="live"}`, live...)
	expectHeld(t, db, `{__name__="late"}`, late...)
}

// A backlog from an outage arrives within minutes. It is compacted early, so that it neither fills
// memory nor slows the next start.
func TestManyLateSamplesAreCutEarly(t *testing.T) {
	c := newClock(start)
	db := openDB(t, withClock(c, 2*time.Hour), func(cfg *Config) { cfg.MaxOOOLogBytes = 64 << 10 })
	mustStore(t, db, series{metric("live"), []sample{{start.UnixMilli(), 1}}})
	db.cutDue(t.Context()) // the first check initializes the compaction schedule
	at, want := start.Add(-12*time.Hour).UnixMilli(), []sample{}
	for len(blocksOf(t, db)) == 0 {
		var late []sample
		for range 1000 {
			late = append(late, sample{at, float64(at % 997)})
			at += 137
		}
		if want = append(want, late...); len(want) > 100_000 {
			t.Fatal("nothing is cut")
		}
		mustStore(t, db, series{metric("late"), late})
		db.cutDue(t.Context())
	}
	if len(want) < 5000 {
		t.Fatalf("cut after %d samples", len(want))
	}
	expectHeld(t, db, `{__name__="late"}`, want...)
	if engineOf(t, db).oooLogIsLarge() {
		t.Fatal("the log stays as it was")
	}
}

func TestABacklogSurvivesARestart(t *testing.T) {
	testkit.Long(t)
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now}
	db := reopenDB(t, cfg)
	mustStore(t, db, series{metric("live"), []sample{{start.UnixMilli(), 1}}})
	var late []sample
	for at := start.Add(-20 * time.Hour); at.Before(start.Add(-time.Hour)); at = at.Add(time.Minute) {
		late = append(late, sample{at.UnixMilli(), float64(len(late))})
		mustStore(t, db, series{metric("late"), late[len(late)-1:]})
	}
	for range 2 {
		closeDB(t, db)
		db = reopenDB(t, cfg)
		expectHeld(t, db, `{__name__="late"}`, late...)
	}
	c.advance(6 * time.Hour)
	db.cutDue(t.Context())
	c.advance(2 * time.Hour)
	db.cutDue(t.Context())
	db.retainAll(t.Context())
	expectHeld(t, db, `{__name__="late"}`, late...)
}

// Current samples are also accepted when a future sample is already in a block, which sets the
// head's minimum time after a restart.
func TestABlockOfTheFutureBlocksNoSample(t *testing.T) {
	testkit.Long(t)
	for _, restart := range []bool{false, true} {
		cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: newClock(start).now}
		db, now := reopenDB(t, cfg), start.UnixMilli()
		want := []sample{{now, 2}, {now + 1, 3}, {now + (24 * time.Hour).Milliseconds(), 1}}
		mustStore(t, db, series{metric("up"), want[2:]})
		require.NoError(t, db.Cut(t.Context(), acme))
		for _, s := range want[:2] {
			if restart {
				closeDB(t, db)
				db = reopenDB(t, cfg)
			}
			mustStore(t, db, series{metric("up"), []sample{s}}, series{metric("new"), []sample{s}})
		}
		expectHeld(t, db, `{__name__="up"}`, want...)
		expectHeld(t, db, `{__name__="new"}`, want[:2]...)
	}
}
