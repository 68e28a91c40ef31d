package tsdb

import (
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// timesAsStored returns the sample timestamps of a querier's only series, and whether any of its
// chunks overlap.
func timesAsStored(t *testing.T, q storage.ChunkQuerier) (times []int64, overlap bool) {
	t.Helper()
	hints := &storage.SelectHints{Start: math.MinInt64, End: math.MaxInt64, DisableTrimming: true, Func: AsStored}
	set := q.Select(t.Context(), true, hints, labels.MustNewMatcher(labels.MatchEqual, "", ""))
	require.True(t, set.Next())
	all, err := storage.ExpandChunks(set.At().Iterator(nil))
	require.NoError(t, err)
	seen := map[int64]bool{}
	for i, c := range all {
		overlap = overlap || i > 0 && c.OverlapsClosedInterval(all[i-1].MinTime, all[i-1].MaxTime)
		last := int64(0)
		for it := c.Chunk.Iterator(nil); it.Next() != chunkenc.ValNone; {
			last, seen[it.AtT()] = it.AtT(), true
		}
		require.Equal(t, c.MaxTime, last)
	}
	require.False(t, set.Next())
	require.NoError(t, set.Err())
	return slices.Sorted(maps.Keys(seen)), overlap
}

func TestChunksAsStoredHaveAllSamplesWhileTheyAreCut(t *testing.T) {
	testkit.Long(t)
	db, base := openDB(t), start.UnixMilli()
	var want []int64
	put := func(at int64) {
		mustStore(t, db, series{metric("up"), []sample{{at, 1}}})
		want = append(want, at)
	}
	for i := range int64(300) {
		put(base + 2*i)
	}
	for i := range int64(100) { // out-of-order samples that form overlapping chunks
		put(base + 1 + 2*(i*37%299))
	}
	slices.Sort(want)
	open := func() storage.ChunkQuerier {
		q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
		require.NoError(t, err)
		return q
	}
	before, e, cut := open(), engineOf(t, db), make(chan error, 1)
	_, overlap := timesAsStored(t, before)
	require.True(t, overlap, "the chunks were merged")

	go func() { cut <- cutLateOnly(t, e) }()
	testkit.Until(t, "the block is complete", func() bool { return len(e.db.Blocks()) > 0 })
	during := open()
	for _, q := range []storage.ChunkQuerier{before, during} {
		got, _ := timesAsStored(t, q)
		require.Equal(t, want, got)
		require.NoError(t, q.Close())
	}
	require.NoError(t, <-cut)
	after := open()
	defer after.Close()
	got, _ := timesAsStored(t, after)
	require.Equal(t, want, got)
}
