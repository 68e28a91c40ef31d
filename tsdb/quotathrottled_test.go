package tsdb

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/throttle"
)

func TestTheSeriesLimitAppliesToTheTimesOfALargeEarlyBlock(t *testing.T) {
	for name, compacted := range map[string]int{"listed": 100, "unlisted": 600} {
		t.Run(name, func(t *testing.T) {
			c, q := newClock(start.Add(time.Hour)), Quota{}
			cfg := smallBudgetConfig(t, c)
			cfg.Quota = func(Key) Quota { return q }
			db := reopenDB(t, cfg)
			mustStore(t, db, requestSeries("requests", compacted, c.now())...)
			require.Positive(t, db.Relief().CompactInOrder(t.Context(), 0))
			queued := c.now().Add(-time.Second)
			mustStore(t, db, requestSeries("up", 1, queued)...)

			q = Quota{Series: 10, Slots: whole(64)}
			require.Equal(t, 9, countOutcomes(write(t, db, false, requestSeries("more", 200, queued)...), Stored))
		})
	}
}

// The series have no recent sample only because the node has refused their samples.
func TestTheActiveSeriesOfAStoppedTenantKeepTheirPlaceInTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const budget = 1 << 20
		g := throttle.New(throttle.Config{
			Budget: budget, File: filepath.Join(t.TempDir(), "usual.json"),
			Reads: func() int64 { return 0 }, Arriving: func(string) bool { return false },
		})
		db := New(Config{
			Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Throttle: g,
			Quota: func(Key) Quota { return Quota{Series: 100, Slots: whole(64)} },
		})
		db.SetTenants([]Settings{{Key: acme}, {Key: globex}}, nil)
		require.NoError(t, db.Open(t.Context()))
		defer closeDB(t, db)
		storeSeries(t, db, globex, 1, time.Now())
		mustStore(t, db, requestSeries("up", 10, time.Now())...)
		g.Update(budget / 8)

		queued := time.Now().Add(time.Second)
		time.Sleep(time.Second)
		explosion := requestSeries("requests", 200, queued)
		g.Update(budget * 3 / 4)
		_, _, err := db.Append(t.Context(), acme, shareOf(explosion...), false, false, make([]Outcome, len(explosion)))
		require.ErrorIs(t, err, throttle.ErrThrottled)
		for compacted := false; !compacted; compacted = g.Maintain(t.Context()) {
			time.Sleep(10 * time.Second)
			g.Update(budget * 3 / 4)
			require.Error(t, g.Refuses(acme.Tenant))
			require.Less(t, time.Since(queued), time.Hour)
		}
		g.Update(budget / 8)

		write(t, db, true, explosion...)
		write(t, db, false, requestSeries("more", 200, queued.Add(time.Second))...)
		expect(t, write(t, db, false, requestSeries("up", 10, queued.Add(15*time.Second))...), repeatOutcome(Stored, 10)...)
	})
}
