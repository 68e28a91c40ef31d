package tsdb

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/throttle"
)

const crowdedBudget = 64 << 20

// openCrowded returns a DB with two small tenants, on a node that uses 70% of its memory. Each may grow by about 2.5 MiB.
func openCrowded(t *testing.T, change ...func(*Config)) (*DB, *throttle.Governor) {
	g := throttle.New(throttle.Config{
		Node: "n1", Budget: crowdedBudget, File: filepath.Join(t.TempDir(), "usual.json"),
		Reads: func() int64 { return 0 }, Arriving: func(string) bool { return false },
	})
	db := openDB(t, append(change, func(c *Config) {
		c.Now, c.ChunkFileBytes = newClock(start.Add(time.Hour)).now, 1<<20
		c.Throttle, c.MemoryBudget = g, crowdedBudget
	})...)
	db.SetTenants([]Settings{{Key: globex}}, nil)
	storeSeries(t, db, acme, 300, start)
	storeSeries(t, db, globex, 1, start)
	g.Update(crowdedBudget * 7 / 10)
	return db, g
}

func explodedSeries(n int, padding string, at time.Time) []series {
	all := make([]series, n)
	for i := range all {
		all[i] = series{metric("requests", "job", "api", "url", strconv.Itoa(i)+padding), []sample{{at.UnixMilli(), 1}}}
	}
	return all
}

func TestEveryKindOfNewSeriesIsThrottledAndStoredOnARetry(t *testing.T) {
	for name, all := range map[string][]series{
		"current":     explodedSeries(4000, "", start),
		"late":        explodedSeries(4000, "", start.Add(-5*time.Hour)),
		"long labels": explodedSeries(1000, strings.Repeat("x", 4000), start),
	} {
		t.Run(name, func(t *testing.T) {
			db, g := openCrowded(t)
			all = append(all, series{metric("up", "i", "0"), []sample{{start.UnixMilli() + 1, 1}}})
			out := make([]Outcome, len(all))
			_, _, err := db.Append(t.Context(), acme, shareOf(all...), false, false, out)
			require.ErrorContains(t, err, "tenant acme is throttled on n1")
			require.Equal(t, Stored, out[len(out)-1], "existing series continue")
			require.Equal(t, []Outcome{Stored, Failed}, slices.Compact(slices.Sorted(slices.Values(out))))
			require.Less(t, engineOf(t, db).size().Bytes, int64(3<<20))
			storeSeries(t, db, globex, 1000, start)

			g.Update(0)
			g.Maintain(t.Context())
			g.Update(0)
			require.Len(t, g.Reports(), 1)
			require.Equal(t, []string{"requests", "url"}, []string{g.Reports()[0].Metric, g.Reports()[0].Label})
			expect(t, write(t, db, true, all...), repeatOutcome(Stored, len(all))...)
			require.Len(t, held(t, db, acme), 300+len(all)-1)
		})
	}
}

// wideShare turns each sample of a share into a histogram with a thousand buckets.
type wideShare struct{ Share }

func (wideShare) Sample() (int64, float64, bool) { return 0, 0, false }

func (s wideShare) Histogram() (int64, *histogram.Histogram, *histogram.FloatHistogram, bool) {
	at, _, ok := s.Share.Sample()
	return at, nil, &histogram.FloatHistogram{Schema: 8, PositiveSpans: []histogram.Span{{Length: 1000}}, PositiveBuckets: make([]float64, 1000)}, ok
}

func TestHistogramsOfExistingSeriesAreThrottledWithinOneRequest(t *testing.T) {
	db, g := openCrowded(t)
	all, out := make([]series, 300), make([]Outcome, 300)
	for i := range all {
		all[i] = series{metric("up", "i", strconv.Itoa(i)), []sample{{t: start.UnixMilli() + 1}}}
	}
	_, _, err := db.Append(t.Context(), acme, wideShare{shareOf(all...)}, false, false, out)
	require.ErrorIs(t, err, throttle.ErrThrottled)
	require.Less(t, engineOf(t, db).db.Head().NumNativeHistogramBuckets(), uint64(150_000))
	g.Update(0)
	require.Equal(t, throttle.Histograms, g.Reports()[0].Cause)

	_, _, err = db.Append(t.Context(), acme, wideShare{shareOf(all...)}, true, false, out)
	require.NoError(t, err)
	expect(t, out, repeatOutcome(Stored, len(all))...)
	require.EqualValues(t, 300_000, engineOf(t, db).db.Head().NumNativeHistogramBuckets())
}

func TestTheSeriesLimitUnblocksAThrottledSender(t *testing.T) {
	var quota Quota
	db, _ := openCrowded(t, func(c *Config) { c.Quota = func(Key) Quota { return quota } })
	all := explodedSeries(4000, "", start)
	_, _, err := db.Append(t.Context(), acme, shareOf(all...), false, false, make([]Outcome, len(all)))
	require.ErrorIs(t, err, throttle.ErrThrottled)
	quota = Quota{Series: 1000, Slots: NewSlotSet(1, func(int) bool { return true })}
	require.Equal(t, []Outcome{Stored, SeriesLimit}, slices.Compact(write(t, db, true, all...)))
}

// A replay creates every series in the WAL, so several generations would exceed the memory.
func TestAReplayDoesNotCreateTheSeriesOfEarlyCompactions(t *testing.T) {
	for name, late := range map[string]time.Duration{"current": 0, "late": 5 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, MemoryBudget: 1 << 20, Now: newClock(start.Add(time.Hour)).now}
			db := reopenDB(t, cfg)
			for round := range 3 {
				at := start.Add(time.Duration(round) * time.Minute)
				storeSeries(t, db, acme, 1, at)
				mustStore(t, db, explodedSeries(200, "/"+strconv.Itoa(round), at.Add(-late))...)
				require.True(t, db.Relief().compact(t.Context(), db.all()[0], 0, late == 0))
			}
			storeSeries(t, db, acme, 1, start.Add(time.Hour))
			want := held(t, db, acme)
			require.Len(t, want, 601)
			closeDB(t, db)

			db = reopenDB(t, cfg)
			require.Less(t, engineOf(t, db).counter.removedBytes.Load(), int64(10*bareSeriesBytes))
			require.Equal(t, want, held(t, db, acme))
			require.Empty(t, db.Status(acme).Gaps)
		})
	}
}

func TestTheRecordOfCompactedSeriesIsBoundedAndStillFindsConflicts(t *testing.T) {
	for budget, listed := range map[int64]int{1000 << 11: 1000, 999 << 11: 0} {
		db := openDB(t, func(c *Config) {
			c.Now, c.ChunkFileBytes, c.MemoryBudget = newClock(start.Add(time.Minute)).now, 1<<20, budget
		})
		storeSeries(t, db, acme, 1000, start)
		require.Positive(t, db.Relief().CompactInOrder(t.Context(), 0))
		require.Len(t, engineOf(t, db).archive.fetched.load().times, listed)
		at := start.UnixMilli()
		expect(t, write(t, db, false,
			series{metric("up", "i", "1"), []sample{{at, 2}}},
			series{metric("up", "i", "2"), []sample{{at, 1}}},
			series{metric("other"), []sample{{at, 1}}},
		), Conflict, Stored, Stored)
		require.Len(t, held(t, db, acme), 1001)
	}
}
