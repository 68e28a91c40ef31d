package tsdb

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// scrapeAt writes one sample of each series, in requests of 2,000 series that may be retries.
func scrapeAt(t testing.TB, db *DB, s *share, at int64, v float64, want Outcome) {
	t.Helper()
	for some := range slices.Chunk(s.all, 2000) {
		for i := range some {
			some[i].samples[0] = sample{at, v}
		}
		expect(t, write(t, db, true, some...), repeatOutcome(want, len(some))...)
	}
}

// overlappingBlocks writes blocks that each have samples of all series at the start and the end of one hour.
func overlappingBlocks(t testing.TB, db *DB, s *share, blocks int64) {
	for k := range blocks {
		scrapeAt(t, db, s, start.UnixMilli()+k, 1, Stored)
		scrapeAt(t, db, s, start.Add(time.Hour).UnixMilli()-k, 1, Stored)
		require.NoError(t, db.Cut(t.Context(), acme))
	}
}

func TestLateSamplesAreComparedWithAndWithoutSeriesTables(t *testing.T) {
	db, at := openDB(t), start.UnixMilli()
	s, _ := scrape(3000)
	overlappingBlocks(t, db, s, 3)
	tables := &db.cfg.Blocks.tables
	expire := func() {
		db.cfg.Blocks.closeIdle(time.Now().Add(time.Hour))
		require.Zero(t, tables.bytes.Load())
		require.Empty(t, tables.blocks)
	}
	compare := func(some []series) {
		scrapeAt(t, db, shareOf(some...), at+2, 2, Conflict)
		scrapeAt(t, db, shareOf(some...), at+1, 1, Stored)
	}
	late := db.LateSamples()
	expire()
	compare(s.all[:1])
	require.Zero(t, tables.bytes.Load(), "two samples have started a table")

	const full = 1 << 30
	tables.bytes.Add(full)
	compare(s.all[:100])
	require.Zero(t, tables.bytes.Add(-full), "a table exceeds the memory limit")

	for some := range slices.Chunk(s.all, 10) { // the first requests build the tables
		compare(some)
	}
	require.Len(t, tables.blocks, 3)
	for _, b := range tables.blocks {
		require.True(t, b.table.Complete)
	}
	require.Equal(t, late, db.LateSamples())
	scrapeAt(t, db, s, at+10, 1, Stored)
	require.Equal(t, late+3000, db.LateSamples())
	expire()
}

func TestALateSampleOfANewSeriesKeepsNothingOfItsRequest(t *testing.T) {
	db, at := openDB(t), start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{at, 1}}})
	late, request := sample{at - 2*time.Hour.Milliseconds(), 1}, metric("late")
	mustStore(t, db, series{request, []sample{late}})
	copy(request, metric("next"))
	expectHeld(t, db, `{__name__="late"}`, late)
}

// BenchmarkBacklog appends new samples of 10,000 series for a time that each block covers.
func BenchmarkBacklog(b *testing.B) {
	for _, blocks := range []int64{0, 1, 10} {
		b.Run(fmt.Sprint("blocks=", blocks), func(b *testing.B) {
			db := openDB(b)
			s, _ := scrape(10_000)
			overlappingBlocks(b, db, s, blocks)
			scrapeAt(b, db, s, start.Add(3*time.Hour).UnixMilli(), 1, Stored)
			before := cpuTime(b)
			for at := start.UnixMilli() + 1000; b.Loop(); at += 1000 {
				scrapeAt(b, db, s, at, 1, Stored)
			}
			b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N*len(s.all)), "cpu-ns/sample")
		})
	}
}
