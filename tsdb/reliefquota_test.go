package tsdb

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestActiveSeriesKeepTheirPlaceInTheLimitAfterACompactionForMemory(t *testing.T) {
	c, q := newClock(start.Add(time.Minute)), Quota{Series: 10, Slots: whole(64)}
	db := quotaDB(t, &q, func(cfg *Config) { cfg.Now, cfg.ChunkFileBytes = c.now, 1<<20 })
	scrape := func() []Outcome { return write(t, db, false, hosts(10, c.now().UnixMilli(), 1)...) }
	excess := func() []Outcome {
		return write(t, db, false, series{metric("excess"), []sample{{c.now().UnixMilli(), 1}}})
	}
	expect(t, scrape(), repeatOutcome(Stored, 10)...)
	expect(t, excess(), SeriesLimit)

	db.Relief().CompactInOrder(t.Context(), 0)
	c.advance(15 * time.Second)
	excess()
	expect(t, scrape(), repeatOutcome(Stored, 10)...)

	c.advance(activeFor)
	require.Positive(t, db.Relief().CompactInOrder(t.Context(), 0))
	require.Zero(t, db.Series(acme), "series that have ended are freed")
}
