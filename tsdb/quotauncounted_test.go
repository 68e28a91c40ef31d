package tsdb

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// limitsOfTen has both kinds of series limit, each for ten series of the metric up.
func limitsOfTen() map[string]Quota {
	return map[string]Quota{
		"active_series":     {Series: 10, Slots: whole(64)},
		"series_per_metric": {Series: 100, PerMetric: limitUp(10), Slots: whole(64)},
	}
}

// storeRefused plays a replica with free places while the other replicas are full: it gets 30 requests with five new series
// each, and is told to uncount all of them. It returns the number of stored samples.
func storeRefused(t *testing.T, db *DB) (stored int) {
	t.Helper()
	all := hosts(200, start.UnixMilli(), 1)[50:]
	for ; len(all) > 0; all = all[5:] {
		stored += countOutcomes(write(t, db, false, all[:5]...), Stored)
		require.NoError(t, db.Uncount(t.Context(), acme, shareOf(all[:5]...)))
	}
	return stored
}

// storeReplicated appends series that another replica has stored, and returns the number of stored samples.
func storeReplicated(t *testing.T, db *DB, all []series) int {
	t.Helper()
	share := shareOf(all...)
	out := make([]Outcome, share.size())
	_, _, err := db.Append(t.Context(), acme, share, true, true, out)
	require.NoError(t, err)
	return countOutcomes(out, Stored)
}

func TestUncountedSeriesCannotFillTheHead(t *testing.T) {
	for name, q := range limitsOfTen() {
		t.Run(name, func(t *testing.T) {
			db, at := quotaDB(t, &q), start.UnixMilli()
			mustStore(t, db, hosts(4, at, 1)...)
			require.Equal(t, 16, storeRefused(t, db))
			mustStore(t, db, hosts(4, at+1, 1)...)
			require.Equal(t, 10, storeReplicated(t, db, hosts(10, at+2, 1)))
			if q.PerMetric != nil {
				mustStore(t, db, series{metric("other"), []sample{{at, 1}}})
			}
		})
	}
}

func TestRefusedSeriesTakeNoPlacesAfterARestart(t *testing.T) {
	for name, q := range limitsOfTen() {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Now: newClock(start).now, Quota: func(Key) Quota { return q }}
			db, at := reopenDB(t, cfg), start.UnixMilli()
			mustStore(t, db, hosts(4, at, 1)...)
			storeRefused(t, db)
			for range 2 {
				closeDB(t, db)
				db = reopenDB(t, cfg)
				mustStore(t, db, hosts(4, at, 1)...)
			}
			// This replica has missed six established series, and another replica is down.
			require.Equal(t, 10, storeReplicated(t, db, hosts(10, at+1, 1)))
			require.EqualValues(t, 10, engineOf(t, db).counter.total)
			require.NoFileExists(t, engineOf(t, db).refusedPath())
		})
	}
}

// sendToAll plays the coordinator of three replicas: it sends each series in a request of its own, and uncounts the series
// unless two replicas have stored it. It returns the number of acknowledged series.
func sendToAll(t *testing.T, replicas []*DB, all []series) (acknowledged int) {
	t.Helper()
	for _, s := range all {
		stored := 0
		for _, db := range replicas {
			stored += countOutcomes(write(t, db, false, s), Stored)
		}
		if stored >= 2 {
			acknowledged++
			continue
		}
		for _, db := range replicas {
			require.NoError(t, db.Uncount(t.Context(), acme, shareOf(s)))
		}
	}
	return acknowledged
}

// A rollout replaces all series of a tenant that sends three times its limit. The replicas compact their heads at different
// times, so each in turn is the only replica with free places.
func TestFreedPlacesAreUsedAlthoughReplicasCompactInTurn(t *testing.T) {
	for name, q := range limitsOfTen() {
		t.Run(name, func(t *testing.T) {
			c := newClock(start.Add(time.Minute))
			var replicas []*DB
			for range 3 {
				db := quotaDB(t, &q, func(cfg *Config) { cfg.Now, cfg.ChunkFileBytes = c.now, 1<<20 })
				mustStore(t, db, hosts(1, c.now().UnixMilli()-1, 1)...) // opens the tenant before the next DB's check for leaks begins
				replicas = append(replicas, db)
			}
			require.Equal(t, 10, sendToAll(t, replicas, hosts(30, c.now().UnixMilli(), 1)))
			scrape := func() int {
				c.advance(15 * time.Second)
				return sendToAll(t, replicas, hosts(60, c.now().UnixMilli(), 1)[30:])
			}
			for round := range 3 {
				for range 2 * activeFor / (15 * time.Second) {
					scrape()
				}
				for _, db := range replicas {
					db.Relief().CompactInOrder(t.Context(), 0)
					scrape()
				}
				assert.Equal(t, 10, scrape(), "acknowledged series after compaction %d", round+1)
			}
		})
	}
}
