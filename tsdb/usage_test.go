package tsdb

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/census"
)

// half returns a Part that selects the series in either the even or the odd slots.
func half(odd int) Part {
	return Part{Slots: NewSlotSet(64, func(slot int) bool { return slot%2 == odd })}
}

// writeAt stores one sample of each series.
func writeAt(t testing.TB, db *DB, at time.Time, all ...[]byte) {
	t.Helper()
	one := make([]series, len(all))
	for i, labels := range all {
		one[i] = series{labels, []sample{{at.UnixMilli(), 1}}}
	}
	mustStore(t, db, one...)
}

// pods returns the series of a metric for the pod numbers in [from, to).
func pods(name string, from, to int) (all [][]byte) {
	for i := from; i < to; i++ {
		all = append(all, metric(name, "pod", fmt.Sprint("p", i)))
	}
	return all
}

func useOf(t testing.TB, db *DB, part Part) TenantUse {
	t.Helper()
	u, err := db.Usage().Tenant(t.Context(), acme, part)
	require.NoError(t, err)
	return u
}

func TestEachSeriesCountsInOnePart(t *testing.T) {
	db := openDB(t)
	writeAt(t, db, time.Now(), pods("up", 0, 500)...)
	even, odd := useOf(t, db, half(0)), useOf(t, db, half(1))
	require.Positive(t, even.Series)
	require.Positive(t, odd.Series)
	require.EqualValues(t, 500, even.Series+odd.Series)
	require.EqualValues(t, 500, even.NewSeries+odd.NewSeries)
	require.Equal(t, even.MemoryBytes, odd.MemoryBytes)
	require.Greater(t, even.MemoryBytes, int64(500*seriesBytes))
	require.Zero(t, useOf(t, db, Part{}).Series)
}

func TestSeriesAreNewForAnHour(t *testing.T) {
	now := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: now.now}
	db := reopenDB(t, cfg)
	all := Part{Slots: NewSlotSet(1, func(int) bool { return true })}
	writeAt(t, db, now.now(), pods("up", 0, 10)...)
	db.Usage().markCreations()
	now.advance(30 * time.Minute)
	db.Usage().markCreations()
	writeAt(t, db, now.now(), pods("up", 0, 13)...)
	db.Usage().markCreations()
	require.EqualValues(t, 13, useOf(t, db, all).NewSeries)
	now.advance(31 * time.Minute)
	db.Usage().markCreations()
	require.EqualValues(t, 3, useOf(t, db, all).NewSeries)

	// Series that arrived with a moved slot do not count as new, but series created afterwards do.
	arrived := all
	arrived.Arrived = []int64{now.now().UnixMilli()}
	require.Zero(t, useOf(t, db, arrived).NewSeries)
	writeAt(t, db, now.now(), pods("up", 13, 14)...)
	require.EqualValues(t, 1, useOf(t, db, arrived).NewSeries)

	// After a restart, the creation times of existing series are unknown.
	closeDB(t, db)
	now.advance(time.Minute)
	db = reopenDB(t, cfg)
	require.Equal(t, int64(14), useOf(t, db, all).Series)
	require.Zero(t, useOf(t, db, all).NewSeries)
	writeAt(t, db, now.now(), pods("up", 14, 18)...)
	require.EqualValues(t, 4, useOf(t, db, all).NewSeries)
	c, err := db.Usage().Cardinality(t.Context(), acme, all, 10)
	require.NoError(t, err)
	require.Equal(t, now.now().UnixMilli(), c.NewSince)
	require.Equal(t, []census.Count{{Name: "up", Value: 4}}, c.NewMetrics)
}

// Series refused by the active series limit stay in the head until it is compacted, but must not be
// reported.
func TestRefusedSeriesAreInNoReport(t *testing.T) {
	db := openDB(t)
	all := Part{Slots: NewSlotSet(1, func(int) bool { return true })}
	at := time.Now()
	writeAt(t, db, at, pods("up", 0, 10)...)
	var refused []series
	for _, labels := range pods("up", 0, 3) {
		refused = append(refused, series{labels, []sample{{at.UnixMilli(), 1}}})
	}
	require.NoError(t, db.Uncount(t.Context(), acme, shareOf(refused...)))
	u := useOf(t, db, all)
	require.Equal(t, []int64{7, 7}, []int64{u.Series, u.NewSeries})
	c, err := db.Usage().Cardinality(t.Context(), acme, all, 10)
	require.NoError(t, err)
	require.EqualValues(t, 7, c.Series)
	require.Equal(t, []census.Count{{Name: "up", Value: 7}}, c.Metrics)
}

func TestCardinalityOfTheParts(t *testing.T) {
	db := openDB(t)
	at := time.Now()
	writeAt(t, db, at, pods("requests_total", 0, 3000)...)
	writeAt(t, db, at, pods("up", 0, 100)...)
	writeAt(t, db, at, metric("solo", "job", "db"))

	var sum int64
	metrics := map[string]int64{}
	var values, pairs census.Distinct
	for odd := range 2 {
		c, err := db.Usage().Cardinality(t.Context(), acme, half(odd), 2)
		require.NoError(t, err)
		sum += c.Series
		require.Len(t, c.Metrics, 2)
		require.Equal(t, "__name__=requests_total", c.Pairs[0].Name)
		require.Equal(t, c.Metrics[0].Value, c.Pairs[0].Value)
		require.Equal(t, c.Series, c.Chunks)
		for _, m := range c.Metrics {
			metrics[m.Name] += m.Value
		}
		i := slices.IndexFunc(c.Labels, func(l census.LabelUse) bool { return l.Name == "pod" })
		values.Merge(c.Labels[i].Values)
		pairs.Merge(c.LabelPairs)
	}
	require.EqualValues(t, 3101, sum)
	require.EqualValues(t, 3000, metrics["requests_total"])
	require.EqualValues(t, 100, metrics["up"])
	require.InEpsilon(t, 3000, values.Count(), 0.15)
	require.InEpsilon(t, 3004, pairs.Count(), 0.15)
}

// Disk usage includes archived blocks, and counts blocks as uploaded as soon as they are in the
// bucket.
func TestDiskIsMeasured(t *testing.T) {
	testkit.Long(t)
	c, bucket := newClock(start), &safeBlocks{}
	db := openDB(t, func(cfg *Config) {
		cfg.Now, cfg.BlockDuration, cfg.Bucket = c.now, 10*time.Second, &fakeBucket{mayDelete: bucket.mayDelete}
	})
	windows(t, db, c, 8, 10*time.Second)
	measure := func() TenantUse {
		db.Usage().MeasureDisk(acme)
		return useOf(t, db, Part{})
	}
	archived, _ := db.tenants[acme.Tenant].archive.size()
	require.Positive(t, archived)
	_, whole := db.Usage().Size(acme, nil)
	before := measure()
	require.Equal(t, whole, before.DiskBytes)
	require.EqualValues(t, 8, db.Usage().Blocks().Blocks)
	require.Zero(t, db.Usage().Blocks().Uploaded)
	bucket.all.Store(true)
	after := measure()
	require.Equal(t, whole, after.DiskBytes)
	all, err := BlocksIn(db.Path(acme))
	require.NoError(t, err)
	require.Len(t, all, 8)
	var blocks int64
	for _, b := range all {
		blocks += bytesBelow(b.Dir)
	}
	require.Equal(t, BlockUse{Blocks: 8, Bytes: blocks, Uploaded: 8, UploadedBytes: blocks}, db.Usage().Blocks())
	require.Equal(t, after, measure())
}

func TestDisksAreMeasuredOftenEnough(t *testing.T) {
	for took, pause := range map[time.Duration]time.Duration{
		time.Millisecond: 15 * time.Second, time.Second: 200 * time.Second, time.Minute: 10 * time.Minute,
	} {
		require.Equal(t, pause, measurePause(took), "after %s", took)
	}
}

// BenchmarkCardinality examines a million series with ten labels.
func BenchmarkCardinality(b *testing.B) {
	db := openDB(b)
	at := time.Now()
	for batch := range 1000 {
		all := make([][]byte, 1000)
		for i := range all {
			n := fmt.Sprint(batch*1000 + i)
			all[i] = metric(fmt.Sprint("metric_", i%200), "cluster", "c1", "container", fmt.Sprint("c", i%50), "env", "production",
				"instance", fmt.Sprint("10.0.0.", batch), "job", fmt.Sprint("j", batch%20), "le", fmt.Sprint(i%12), "path", "/"+n,
				"pod", fmt.Sprint("pod-", batch), "zone", fmt.Sprint("z", batch%3))
		}
		writeAt(b, db, at, all...)
	}
	part := half(0)
	b.ReportAllocs()
	for b.Loop() {
		c, err := db.Usage().Cardinality(b.Context(), acme, part, 100)
		require.NoError(b, err)
		require.InEpsilon(b, 500_000, c.Series, 0.01)
	}
}
