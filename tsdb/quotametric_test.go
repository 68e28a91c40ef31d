package tsdb

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/deleted"
)

// limitUp returns a value of Quota.PerMetric that limits only the metric up.
func limitUp(series int64) func(string) int64 {
	return func(name string) int64 { return map[string]int64{"up": series}[name] }
}

// requireCountsOfAScan compares the counts per metric with a scan of the head.
func requireCountsOfAScan(t *testing.T, db *DB, want map[string]float64) {
	t.Helper()
	counted, err := db.Usage().SeriesByMetric(t.Context(), acme, whole(64))
	require.NoError(t, err)
	require.Equal(t, want, counted)
	scan, err := db.Usage().Cardinality(t.Context(), acme, Part{Slots: whole(64)}, 100)
	require.NoError(t, err)
	scanned := map[string]float64{}
	for _, m := range scan.Metrics {
		scanned[m.Name] = float64(m.Value)
	}
	require.Equal(t, want, scanned)
	require.Len(t, engineOf(t, db).counter.metrics, len(want))
}

func TestOnlyTheFullMetricLosesSeries(t *testing.T) {
	c, q := newClock(start.Add(time.Minute)), Quota{}
	cfg := Config{Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Now: c.now, Quota: func(Key) Quota { return q }}
	db, at := reopenDB(t, cfg), c.now().UnixMilli()
	other := func(i int) series { return series{metric("other", "i", fmt.Sprint(i)), []sample{{at, 1}}} }
	mustStore(t, db, hosts(8, at, 1)...)

	q = Quota{Series: 13, PerMetric: limitUp(10), Slots: whole(64)}
	want := slices.Concat(repeatOutcome(Stored, 10), []Outcome{MetricLimit, MetricLimit, Stored, Stored, Stored, SeriesLimit})
	expect(t, write(t, db, false, append(hosts(12, at+1, 1), other(0), other(1), other(2), other(3))...), want...)
	requireCountsOfAScan(t, db, map[string]float64{"up": 10, "other": 3})

	q.Series = 0
	db.Relief().CompactInOrder(t.Context(), 0)
	closeDB(t, db)
	db = reopenDB(t, cfg)
	expect(t, write(t, db, false, hosts(11, at-1000, 1)[10:]...), MetricLimit)
	requireCountsOfAScan(t, db, map[string]float64{"up": 10, "other": 3})

	require.NoError(t, db.Uncount(t.Context(), acme, shareOf(hosts(1, at, 1)...)))
	require.Equal(t, []QuotaUse{{Key: acme, Series: 12, FullestMetric: 0.9}}, db.Usage().Quotas())
	requireCountsOfAScan(t, db, map[string]float64{"up": 9, "other": 3})
	mustStore(t, db, hosts(11, at+2, 1)[10:]...)
	expect(t, write(t, db, false, hosts(2, at+3, 1)...), MetricLimit, Stored)

	c.advance(activeFor + time.Minute)
	require.Positive(t, db.Relief().CompactInOrder(t.Context(), 0))
	require.Empty(t, engineOf(t, db).counter.metrics)
	require.Zero(t, engineOf(t, db).counter.total)
}

func TestDeletingSeriesFreesThePlacesOfTheirMetric(t *testing.T) {
	var set deleted.Set
	q, at := Quota{PerMetric: limitUp(2), Slots: whole(64)}, start.UnixMilli()
	db := quotaDB(t, &q, func(cfg *Config) {
		cfg.Now, cfg.ChunkFileBytes = newClock(start).now, 1<<20
		cfg.Deletions = func(Key) deleted.Set { return set }
	})
	mustStore(t, db, series{metric("up", "password", leaked), []sample{{at, 1}}})
	expect(t, write(t, db, false, hosts(2, at, 1)...), Stored, MetricLimit)
	set = leakUntil(at+10, 0)
	require.NoError(t, db.Relief().EvictDeleted(t.Context(), acme))
	expect(t, write(t, db, false, hosts(3, at+20, 1)...), Stored, Stored, MetricLimit)
	requireCountsOfAScan(t, db, map[string]float64{"up": 2})
}

func TestAStoreWithAQuarterOfTheSlotsRefusesNothingBelowTheLimitOfAMetric(t *testing.T) {
	const limit = 5000
	q := Quota{PerMetric: limitUp(limit), Slots: NewSlotSet(64, func(slot int) bool { return slot%4 == 0 })}
	db := quotaDB(t, &q)
	ownOf := func(n int) []series {
		return slices.DeleteFunc(hosts(n, start.UnixMilli(), 1), func(s series) bool { return !q.Slots.has(viewLabels(s.labels).Hash()) })
	}
	mustStore(t, db, ownOf(limit)...)
	require.InDelta(t, 5490, 4*countOutcomes(write(t, db, true, ownOf(2*limit)...), Stored), 4)
}

// The node has lost half of its slots, but still has their series. Another metric then grows in the remaining slots.
func TestAMetricKeepsItsRoomAfterANodeHasLostSlots(t *testing.T) {
	q, at := Quota{PerMetric: limitUp(5000), Slots: whole(64)}, start.UnixMilli()
	db := quotaDB(t, &q, func(cfg *Config) { cfg.Now = newClock(start).now })
	mustStore(t, db, hosts(4000, at, 1)...)
	q.Slots = NewSlotSet(64, func(slot int) bool { return slot < 32 })
	isMoved := func(s series) bool { return !q.Slots.has(viewLabels(s.labels).Hash()) }
	var others []series
	for i := range 20_000 {
		others = append(others, series{metric("other", "i", fmt.Sprint(i)), []sample{{at, 1}}})
	}
	mustStore(t, db, slices.DeleteFunc(others, isMoved)...)
	mustStore(t, db, slices.DeleteFunc(hosts(4900, at+1, 1), isMoved)...)

	outcomes := write(t, db, false, slices.DeleteFunc(hosts(6000, at+2, 1), isMoved)...)
	require.Equal(t, 2642, countOutcomes(outcomes, Stored), "half the limit, and four standard deviations")
}

// The node has lost half of its slots, but still has their refused series. Series of another metric are then refused in
// the remaining slots.
func TestRefusedSeriesOfLostSlotsTakeNoRoomFromAMetric(t *testing.T) {
	q, at := Quota{PerMetric: limitUp(5000), Slots: whole(64)}, start.UnixMilli()
	db := quotaDB(t, &q, func(cfg *Config) { cfg.Now = newClock(start).now })
	refuse := func(all []series) {
		mustStore(t, db, all...)
		require.NoError(t, db.Uncount(t.Context(), acme, shareOf(all...)))
	}
	refuse(hosts(10_000, at, 1)[5000:])
	q.Slots = NewSlotSet(64, func(slot int) bool { return slot < 32 })
	isMoved := func(s series) bool { return !q.Slots.has(viewLabels(s.labels).Hash()) }
	var others []series
	for i := range 20_000 {
		others = append(others, series{metric("other", "i", fmt.Sprint(i)), []sample{{at, 1}}})
	}
	refuse(slices.DeleteFunc(others, isMoved))

	admitted := slices.DeleteFunc(hosts(4000, at+1, 1), isMoved)
	require.Equal(t, len(admitted), countOutcomes(write(t, db, false, admitted...), Stored))
}
