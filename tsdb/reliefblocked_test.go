package tsdb

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/throttle"
)

const governedBudget = 4 << 20

// openGoverned returns a DB with two tenants and the given series limit. It needs a synctest bubble.
func openGoverned(t *testing.T, limit int64) (*DB, *throttle.Governor) {
	g := throttle.New(throttle.Config{
		Budget: governedBudget, File: filepath.Join(t.TempDir(), "usual.json"),
		Reads: func() int64 { return 0 }, Arriving: func(string) bool { return false },
		Collections: func() uint64 { return uint64(time.Now().UnixNano()) },
	})
	quota := Quota{Series: limit, Slots: whole(64)}
	db := New(Config{
		Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Throttle: g,
		Quota: func(Key) Quota { return quota },
	})
	db.SetTenants([]Settings{{Key: acme}, {Key: globex}}, nil)
	require.NoError(t, db.Open(t.Context()))
	t.Cleanup(func() { closeDB(t, db) })
	storeSeries(t, db, globex, 1, time.Now())
	return db, g
}

// governFor runs the governor at a constant memory use, in percent of the budget.
func governFor(t *testing.T, g *throttle.Governor, d time.Duration, percent int64) {
	for range d / (10 * time.Second) {
		time.Sleep(10 * time.Second)
		g.Update(governedBudget * percent / 100)
		g.Maintain(t.Context())
	}
}

func tryAppend(t *testing.T, db *DB, s Share, samples int) error {
	_, _, err := db.Append(t.Context(), acme, s, true, false, make([]Outcome, samples))
	return err
}

// explodeUntilCompacted creates series until the tenant is stopped, and waits until they have left the head.
func explodeUntilCompacted(t *testing.T, db *DB, g *throttle.Governor) {
	governFor(t, g, 10*time.Second, 75)
	require.ErrorIs(t, tryAppend(t, db, shareOf(requestSeries("requests", 1000, time.Now())...), 1000), throttle.ErrThrottled)
	governFor(t, g, 7*time.Minute, 75)
	require.True(t, engineOf(t, db).growth.limits.IsConfined())
}

// The sender is ten minutes behind, so its active series have no recent sample.
func TestACompactionOfLateSamplesKeepsTheActiveSeriesInTheLimit(t *testing.T) {
	for name, budget := range map[string]int64{"without a checkpoint": 0, "with a checkpoint": 1 << 20} {
		t.Run(name, func(t *testing.T) {
			c := newClock(start.Add(time.Hour))
			cfg := smallBudgetConfig(t, c)
			cfg.MemoryBudget = budget
			cfg.Quota = func(Key) Quota { return Quota{Series: 110, Slots: whole(64)} }
			db := reopenDB(t, cfg)
			behind := c.now().Add(-10 * time.Minute)
			mustStore(t, db, requestSeries("up", 10, behind)...)
			mustStore(t, db, requestSeries("backlog", 100, start.Add(-time.Hour))...)
			require.Positive(t, db.Relief().CompactOutOfOrder(t.Context(), 0, true))

			write(t, db, false, requestSeries("more", 200, start.Add(-time.Hour))...)
			mustStore(t, db, requestSeries("up", 10, behind.Add(15*time.Second))...)
		})
	}
}

// The oldest series of the head ended with a rollout, half an hour before the explosion.
func TestTheSeriesOfARecentRolloutKeepTheirPlaceInTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, g := openGoverned(t, 400)
		mustStore(t, db, requestSeries("old", 10, time.Now())...)
		governFor(t, g, time.Minute, 10)
		governFor(t, g, time.Minute, 55)
		for range 30 {
			governFor(t, g, time.Minute, 55)
			mustStore(t, db, requestSeries("new", 10, time.Now())...)
		}
		queued := time.Now().Add(time.Minute)
		explodeUntilCompacted(t, db, g)
		governFor(t, g, 10*time.Second, 30)

		write(t, db, false, requestSeries("more", 400, queued)...)
		mustStore(t, db, requestSeries("new", 10, queued)...)
	})
}

// The usual size includes histogram buckets. Series of the explosion must not get that room.
func TestTheUsualHistogramsOfAConfinedTenantFitAfterItsCompaction(t *testing.T) {
	for name, limit := range map[string]int64{"without a series limit": 0, "with a series limit": 100_000} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				db, g := openGoverned(t, limit)
				scrape := func() error {
					return tryAppend(t, db, wideShare{shareOf(requestSeries("latency", 10, time.Now())...)}, 10)
				}
				require.NoError(t, scrape())
				governFor(t, g, 5*time.Minute, 10)
				explodeUntilCompacted(t, db, g)

				for range 5 {
					governFor(t, g, 10*time.Second, 55)
					require.NoError(t, scrape(), "head: %+v", engineOf(t, db).size())
				}
			})
		})
	}
}

// customBoundsShare turns each sample of a share into a histogram with 30 custom bucket boundaries.
type customBoundsShare struct{ Share }

func (customBoundsShare) Sample() (int64, float64, bool) { return 0, 0, false }

func (s customBoundsShare) Histogram() (int64, *histogram.Histogram, *histogram.FloatHistogram, bool) {
	at, _, ok := s.Share.Sample()
	h := &histogram.FloatHistogram{
		Schema: histogram.CustomBucketsSchema, Count: 1,
		PositiveSpans: []histogram.Span{{Length: 1}}, PositiveBuckets: []float64{1},
	}
	for i := range 30 {
		h.CustomValues = append(h.CustomValues, float64(i))
	}
	return at, nil, h, ok
}

// Each compaction removes the series of the backlog, and its next samples create them again.
func TestTheSizeOmitsTheCustomBucketsOfACompactedBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, g := openGoverned(t, 0)
		late := time.Now().Add(-time.Hour)
		mustStore(t, db, requestSeries("up", 1, time.Now())...)
		require.Positive(t, db.Relief().CompactInOrder(t.Context(), 0))
		for range 6 {
			late = late.Add(time.Minute)
			all := requestSeries("latency", 100, late)
			_, _, err := db.Append(t.Context(), acme, customBoundsShare{shareOf(all...)}, false, false, make([]Outcome, len(all)))
			require.NoError(t, err)
			require.Positive(t, db.Relief().CompactOutOfOrder(t.Context(), 0, true))
		}
		require.Zero(t, engineOf(t, db).size().Series)
		governFor(t, g, 2*time.Minute, 75)
		require.Zero(t, engineOf(t, db).size().Bytes, "size of an empty head")
	})
}

// One sample from a sender whose clock is ahead must not turn the tenant's current samples into a backlog.
func TestCurrentSamplesStayInOrderAfterACheckpoint(t *testing.T) {
	c := newClock(start.Add(time.Hour))
	db := reopenDB(t, smallBudgetConfig(t, c))
	mustStore(t, db, requestSeries("requests", 400, c.now().Add(-time.Minute))...)
	mustStore(t, db, requestSeries("ahead", 1, c.now().Add(9*time.Minute))...)
	require.Positive(t, db.Relief().CompactInOrder(t.Context(), 0))
	c.advance(5 * time.Minute)
	mustStore(t, db, requestSeries("up", 100, c.now())...)
	require.Zero(t, engineOf(t, db).size().LateBytes)
}
