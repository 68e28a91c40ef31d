package tsdb

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// requestSeries returns n series of a metric, each with one sample.
func requestSeries(name string, n int, at time.Time) []series {
	all := make([]series, n)
	for i := range all {
		all[i] = series{metric(name, "id", fmt.Sprint(i)), []sample{{at.UnixMilli(), 1}}}
	}
	return all
}

func smallBudgetConfig(t *testing.T, c *clock) Config {
	return Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, ChunkFileBytes: 1 << 20, MemoryBudget: 1 << 20}
}

// A checkpoint omits removed series, so the next replay may reuse their references.
// The head chunk files still have out-of-order chunks with those references.
func TestANewSeriesDoesNotInheritTheLateSamplesOfACompactedSeries(t *testing.T) {
	c := newClock(start.Add(time.Hour))
	cfg := smallBudgetConfig(t, c)
	db := reopenDB(t, cfg)
	mustStore(t, db, requestSeries("up", 1, c.now().Add(-70*time.Minute))...)
	mustStore(t, db, requestSeries("up", 1, c.now())...)
	mustStore(t, db, requestSeries("backlog", 100, start.Add(-time.Hour))...)
	require.Positive(t, db.Relief().CompactOutOfOrder(t.Context(), 0, true))
	mustStore(t, db, requestSeries("up", 1, c.now().Add(-time.Second))...)
	closeDB(t, db)

	db = reopenDB(t, cfg)
	mustStore(t, db, requestSeries("fresh", 1, c.now())...)
	closeDB(t, db)

	expectHeld(t, reopenDB(t, cfg), `{__name__="fresh", id="0"}`, sample{c.now().UnixMilli(), 1})
}

func TestAReplayOmitsCompactedSeriesAlthoughASendersClockIsAhead(t *testing.T) {
	for _, ahead := range []time.Duration{0, 30 * time.Second} {
		t.Run(ahead.String(), func(t *testing.T) {
			c := newClock(start.Add(time.Hour))
			cfg := smallBudgetConfig(t, c)
			db := reopenDB(t, cfg)
			mustStore(t, db, requestSeries("requests", 400, c.now().Add(-time.Minute))...)
			mustStore(t, db, requestSeries("up", 1, c.now().Add(ahead))...)
			require.Positive(t, db.Relief().CompactInOrder(t.Context(), 0))
			mustStore(t, db, requestSeries("up", 1, c.now().Add(time.Minute))...)
			closeDB(t, db)

			replayed := engineOf(t, reopenDB(t, cfg)).counter
			require.Less(t, replayed.bytes.Load()+replayed.removedBytes.Load(), cfg.MemoryBudget/16)
		})
	}
}
