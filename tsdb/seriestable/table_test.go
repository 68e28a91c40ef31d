package seriestable

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"
)

const testSeries = 300

func seriesLabels(i int) labels.Labels {
	return labels.FromStrings("a", fmt.Sprintf("%03d", i), "b", "b")
}

// writeIndex writes series whose three chunks start at -10, 0 and 10, and returns their references.
func writeIndex(t *testing.T) (path string, all []storage.SeriesRef) {
	path = filepath.Join(t.TempDir(), "index")
	w, err := index.NewWriter(t.Context(), path)
	require.NoError(t, err)
	for i := range testSeries {
		require.NoError(t, w.AddSymbol(seriesLabels(i).Get("a")))
	}
	require.NoError(t, w.AddSymbol("a"))
	require.NoError(t, w.AddSymbol("b"))
	for i := range testSeries {
		var metas []chunks.Meta
		for k := range int64(3) {
			metas = append(metas, chunks.Meta{Ref: chunks.ChunkRef(int64(3*i) + k), MinTime: 10*k - 10, MaxTime: 10*k - 5})
		}
		require.NoError(t, w.AddSeries(storage.SeriesRef(i), seriesLabels(i), metas...))
	}
	require.NoError(t, w.Close())
	r, err := index.NewFileReader(path, index.DecodePostingsRaw)
	require.NoError(t, err)
	defer r.Close()
	postings, err := r.Postings(t.Context(), "", "")
	require.NoError(t, err)
	all, err = index.ExpandPostings(postings)
	require.NoError(t, err)
	return path, all
}

func open(t *testing.T, path string, series int) *Table {
	table, err := Open(path, series)
	require.NoError(t, err)
	t.Cleanup(table.Close)
	return table
}

func TestATableFindsTheChunksOfExactlyOneSeries(t *testing.T) {
	path, all := writeIndex(t)
	table := open(t, path, testSeries)
	for !table.Complete {
		require.NoError(t, table.Extend(index.NewListPostings(all), 7))
	}
	require.Equal(t, [2]int64{-10, 15}, [2]int64{table.MinTime, table.MaxTime})
	for i := range testSeries {
		ls := seriesLabels(i)
		find := func(want labels.Labels, mint, maxt int64) []chunks.ChunkRef {
			found, err := table.Chunks(nil, KeyOf(string(want.Bytes(nil))), mint, maxt)
			require.NoError(t, err)
			return found
		}
		first := chunks.ChunkRef(3 * i)
		require.Equal(t, []chunks.ChunkRef{first}, find(ls, -10, -10))
		require.Equal(t, []chunks.ChunkRef{first + 1, first + 2}, find(ls, 5, 10))
		require.Empty(t, find(ls, 6, 9))
		for _, other := range []labels.Labels{seriesLabels(i + testSeries), ls.MatchLabels(true, "a"), labels.NewBuilder(ls).Set("c", "b").Labels()} {
			require.Empty(t, find(other, -10, 15))
		}
	}
}

func TestATableOfADamagedBlockStaysIncomplete(t *testing.T) {
	path, all := writeIndex(t)
	require.Error(t, open(t, path, testSeries/2).Extend(index.NewListPostings(all), testSeries))
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	content[all[5]*16+3] ^= 1
	require.NoError(t, os.WriteFile(path, content, 0o600))
	table := open(t, path, testSeries)
	require.Error(t, table.Extend(index.NewListPostings(all), testSeries))
	require.False(t, table.Complete)
}
