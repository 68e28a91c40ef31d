package tsdb

import (
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/deleted"
)

const leaked = "hunter2-leaked"

// leakUntil deletes the series with the leaked value by a pattern.
func leakUntil(end int64, final uint64) deleted.Set {
	return deleted.Set{{ID: 9, Final: final, MaxTime: end, Matchers: []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, "password", "hunt.*")}}}
}

func TestDeletedSeriesLeaveTheHeadAndTheLimitButCanBeUndeleted(t *testing.T) {
	var set deleted.Set
	c, q, at := newClock(start), Quota{Series: 2, Slots: whole(64)}, start.UnixMilli()
	cfg := Config{Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Now: c.now, Quota: func(Key) Quota { return q }, Deletions: func(Key) deleted.Set { return set }}
	db, ended := reopenDB(t, cfg), metric("ended", "password", leaked)
	evict := func() {
		t.Helper()
		require.NoError(t, db.Relief().EvictDeleted(t.Context(), acme))
		require.EqualValues(t, 1, db.Series(acme))
	}
	mustStore(t, db, series{ended, []sample{{at, 1}}}, series{metric("continues", "password", leaked), []sample{{at, 1}, {at + 20, 2}}})
	set = leakUntil(at+10, 0)
	evict()
	active, err := db.Usage().FindActive(t.Context(), acme, [][]byte{ended})
	require.NoError(t, err)
	require.Equal(t, []bool{false}, active)

	mustStore(t, db, series{ended, []sample{{at + 1, 2}}})
	c.advance(10 * time.Minute)
	evict()
	mustStore(t, db, series{ended, []sample{{at + 2, 3}}})
	closeDB(t, db)
	db = reopenDB(t, cfg)
	evict()
	expect(t, write(t, db, false, series{metric("new"), []sample{{at, 1}}}, series{ended, []sample{{at + 30, 1}}}), Stored, SeriesLimit)
	set = nil
	expectHeld(t, db, viewLabels(ended).String(), sample{at, 1}, sample{at + 1, 2}, sample{at + 2, 3})
}

// BenchmarkEvictDeleted evicts a million series, and reports when they stopped counting towards the limit.
func BenchmarkEvictDeleted(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		var set deleted.Set
		db := openDB(b, func(c *Config) { c.Deletions = func(Key) deleted.Set { return set } })
		s, _ := scrape(1_000_000)
		for some := range slices.Chunk(s.all, 2000) {
			mustStore(b, db, some...)
		}
		set = deleted.Set{{ID: 1, MaxTime: s.all[0].samples[0].t + 60_000, Matchers: []*labels.Matcher{everySeries}}}
		b.StartTimer()
		began, done := time.Now(), make(chan error, 1)
		go func() { done <- db.Relief().EvictDeleted(b.Context(), acme) }()
		for len(done) == 0 && db.SeriesIn(acme, whole(64)) > 0 {
			time.Sleep(100 * time.Millisecond)
		}
		b.ReportMetric(time.Since(began).Seconds(), "uncounted-s")
		require.NoError(b, <-done)
		require.Zero(b, db.Series(acme))
	}
}
