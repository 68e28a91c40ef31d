package tsdb

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyAnEmptyOutOfOrderHeadSkipsItsCompaction(t *testing.T) {
	const d = 2 * time.Hour
	c := newClock(start)
	db := openDB(t, withClock(c, d))
	// compact runs the next scheduled compaction, and returns the number of late samples in blocks.
	compact := func() (late uint64) {
		c.advance(2 * d)
		mustPut(t, db, floatsOf("up", sample{c.now().UnixMilli(), 1}))
		db.cutDue(t.Context())
		for _, b := range blocksOf(t, db) {
			if b.Compaction.FromOutOfOrder() {
				late += b.Stats.NumSamples
			}
		}
		return late
	}
	segments := func() map[string]int64 {
		files, err := logFiles(db.Path(acme), wblName)
		require.NoError(t, err)
		return files
	}
	require.Zero(t, compact())
	for want := uint64(1); want <= 2; want++ {
		mustPut(t, db, floatsOf("up", sample{c.now().UnixMilli() - 1, 1}))
		require.Equal(t, want, compact())
		before := segments()
		require.Equal(t, want, compact())
		require.Equal(t, before, segments(), "a compaction starts a new segment")
	}
}
