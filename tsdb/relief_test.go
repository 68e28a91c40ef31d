package tsdb

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// storeSeries appends one sample to each of n series of a tenant.
func storeSeries(t *testing.T, db *DB, key Key, n int, at time.Time) {
	t.Helper()
	all := make([]series, n)
	for i := range all {
		all[i] = series{metric("up", "i", fmt.Sprint(i)), []sample{{at.UnixMilli(), 1}}}
	}
	out := make([]Outcome, n)
	_, _, err := db.Append(t.Context(), key, shareOf(all...), false, false, out)
	require.NoError(t, err)
	expect(t, out, repeatOutcome(Stored, n)...)
}

func reliefDB(t *testing.T) *DB {
	db := openDB(t, func(c *Config) { c.Now, c.ChunkFileBytes = newClock(start.Add(time.Hour)).now, 1<<20 })
	db.SetTenants([]Settings{{Key: globex}}, nil)
	storeSeries(t, db, acme, 10, start.Add(time.Minute))
	storeSeries(t, db, globex, 1000, start.Add(time.Minute))
	return db
}

func TestReliefCompactsTheLargestOutOfOrderHeadFirst(t *testing.T) {
	db, late := reliefDB(t), start.Add(-3*time.Hour)
	r, blocks := db.Relief(), func(key Key) int {
		all, err := BlocksIn(db.Path(key))
		require.NoError(t, err)
		return len(all)
	}
	require.Zero(t, r.CompactOutOfOrder(t.Context(), 0, true), "there are no late samples")
	storeSeries(t, db, acme, 10, late)
	storeSeries(t, db, globex, 1000, late)
	require.Zero(t, r.CompactOutOfOrder(t.Context(), 1<<20, false), "a trickle of late samples is not worth a block")

	const worthwhile = 10_000
	require.Greater(t, r.CompactOutOfOrder(t.Context(), worthwhile, false), int64(worthwhile))
	require.Equal(t, []int{0, 1}, []int{blocks(acme), blocks(globex)})
	require.Zero(t, r.CompactOutOfOrder(t.Context(), worthwhile, false))
	require.Positive(t, r.CompactOutOfOrder(t.Context(), worthwhile, true), "while writes are refused, small heads count too")

	storeSeries(t, db, acme, 10, late.Add(time.Second))
	storeSeries(t, db, globex, 1000, late.Add(time.Second))
	require.Positive(t, r.CompactOutOfOrder(t.Context(), worthwhile, true))
	require.Zero(t, r.CompactOutOfOrder(t.Context(), worthwhile, true), "a small head is not compacted again at once")
	require.Equal(t, []int{1, 2}, []int{blocks(acme), blocks(globex)})
	require.Len(t, held(t, db, globex)[`{__name__="up", i="999"}`], 3)
}

// Looking up each late sample in a block costs several times as much as storing it.
func TestTheRestOfABacklogIsNotLookedUpInItsArchivedBlocks(t *testing.T) {
	db, late := reliefDB(t), start.Add(-3*time.Hour)
	storeSeries(t, db, acme, 10, late)
	require.Positive(t, db.Relief().CompactOutOfOrder(t.Context(), 0, true))
	db.retainAll(t.Context())
	archived, _ := engineOf(t, db).archive.size()
	require.Equal(t, 1, archived)

	storeSeries(t, db, acme, 10, late.Add(time.Millisecond))
	require.Zero(t, db.cfg.Blocks.Open())
	expect(t, write(t, db, true, series{metric("up", "i", "0"), []sample{{late.UnixMilli(), 2}}}), Conflict)
}

func TestReliefCompactsTheLargestHeadUpToThePresent(t *testing.T) {
	db := reliefDB(t)
	storeSeries(t, db, globex, 1, start.Add(70*time.Minute))
	require.Positive(t, db.Relief().CompactInOrder(t.Context(), 0))
	require.Equal(t, []uint64{10, 1}, []uint64{db.Series(acme), db.Series(globex)})

	storeSeries(t, db, globex, 1000, start.Add(71*time.Minute))
	storeSeries(t, db, globex, 1000, start.Add(30*time.Second))
	require.Positive(t, db.Relief().CompactInOrder(t.Context(), 0))
	require.Zero(t, db.Series(acme), "the larger head has just been compacted")
	require.Zero(t, db.Relief().CompactInOrder(t.Context(), 0))
	require.Len(t, held(t, db, globex)[`{__name__="up", i="999"}`], 3)
}
