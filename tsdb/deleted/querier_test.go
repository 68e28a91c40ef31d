package deleted

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/muster-metrics/muster/tsdb/vote"
)

var testTimes = []int64{10, 20, 30, 40}

// testDB returns a TSDB with float and histogram series that each have a label name of their own.
func testDB(t *testing.T) (db *promtsdb.DB, all []labels.Labels) {
	db, err := promtsdb.Open(t.TempDir(), nil, nil, nil, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	app := db.Appender(t.Context())
	for i := range 2 * maxSingleChecks {
		id := strconv.Itoa(i)
		all = append(all, labels.FromStrings("id", id, "group", strconv.Itoa(i%3), "own"+id, "x"))
		for _, at := range testTimes {
			if i%2 == 0 {
				_, err = app.Append(0, all[i], at, 1)
			} else {
				_, err = app.AppendHistogram(0, all[i], at, tsdbutil.GenerateTestHistogram(at), nil)
			}
			require.NoError(t, err)
		}
	}
	require.NoError(t, app.Commit())
	return db, all
}

func TestAQuerierReturnsExactlyTheOtherSamplesAndTheirLabels(t *testing.T) {
	db, all := testDB(t)
	matchers := rapid.SliceOfN(rapid.SampledFrom([]*labels.Matcher{
		labels.MustNewMatcher(labels.MatchRegexp, "id", ".+"), labels.MustNewMatcher(labels.MatchRegexp, "id", "1.*"),
		labels.MustNewMatcher(labels.MatchEqual, "group", "1"), labels.MustNewMatcher(labels.MatchNotEqual, "group", "1"),
	}), 1, 2)
	records := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Record {
		from := 5 * rapid.Int64Range(0, 9).Draw(t, "from")
		return Record{Matchers: matchers.Draw(t, "selector"), MinTime: from, MaxTime: from + 5*rapid.Int64Range(0, 9).Draw(t, "length")}
	}), 1, 5)
	rapid.Check(t, func(t *rapid.T) {
		set, query := Set(records.Draw(t, "records")), Record{Matchers: matchers.Draw(t, "query")}
		want, names, groups := map[string][]int64{}, map[string]bool{}, map[string]bool{}
		for _, ls := range all {
			for _, at := range testTimes {
				if query.Matches(ls) && !slices.ContainsFunc(set, func(r Record) bool { return r.Matches(ls) && r.MinTime <= at && at <= r.MaxTime }) {
					want[ls.Get("id")], groups[ls.Get("group")] = append(want[ls.Get("id")], at), true
					ls.Range(func(l labels.Label) { names[l.Name] = true })
				}
			}
		}
		stored, err := db.ChunkQuerier(0, math.MaxInt64)
		require.NoError(t, err)
		defer stored.Close()
		q, got := set.Querier(stored, 0, math.MaxInt64), map[string][]int64{}
		found := storage.NewSeriesSetFromChunkSeriesSet(q.Select(t.Context(), true, nil, query.Matchers...))
		for found.Next() {
			var times []int64
			for it := found.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
				times = append(times, it.AtT())
			}
			got[found.At().Labels().Get("id")] = times
		}
		require.NoError(t, found.Err())
		require.Equal(t, want, got)
		for name, values := range map[string][]string{"id": slices.Sorted(maps.Keys(want)), "group": slices.Sorted(maps.Keys(groups))} {
			listed, _, err := q.LabelValues(t.Context(), name, &storage.LabelHints{Limit: 20}, query.Matchers...)
			require.NoError(t, err)
			require.ElementsMatch(t, values[:min(len(values), 20)], listed)
		}
		listed, _, err := q.LabelNames(t.Context(), nil, query.Matchers...)
		require.NoError(t, err)
		require.ElementsMatch(t, slices.Collect(maps.Keys(names)), listed)
	})
}

func TestAPartlyDeletedChunkKeepsItsMark(t *testing.T) {
	c, err := chunks.ChunkFromSamples(chunks.GenerateSamples(0, 10))
	require.NoError(t, err)
	c, err = vote.Won.Set(c, 7)
	require.NoError(t, err)
	kept, err := AppendKept(nil, c, tombstones.Intervals{{Mint: 0, Maxt: 3}})
	require.NoError(t, err)
	require.Equal(t, 6, kept[0].Chunk.NumSamples())
	require.Equal(t, vote.Won, vote.MarkOf(kept[0].Chunk.Bytes()))
}
