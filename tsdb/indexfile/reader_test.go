package indexfile

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/stretchr/testify/require"
)

func seriesLabels(i int) labels.Labels {
	b := labels.NewScratchBuilder(0)
	for k := range 10 {
		b.Add(fmt.Sprint("label", k), fmt.Sprintf("välue-%06d", i>>k))
	}
	if lengths := []int{0, 127, 128, 254, 255, 256, 70_000}; 500 <= i && i < 500+len(lengths) {
		b.Add("long", strings.Repeat("x", lengths[i-500]))
	}
	return b.Labels()
}

func seriesChunk(i int) chunks.Meta {
	return chunks.Meta{Ref: chunks.ChunkRef(i), MinTime: -int64(i), MaxTime: int64(i)}
}

// writeIndex writes an index with about one symbol per series, and returns the series' references.
func writeIndex(tb testing.TB, series int) (path string, refs []storage.SeriesRef) {
	path = filepath.Join(tb.TempDir(), "index")
	w, err := index.NewWriter(tb.Context(), path)
	require.NoError(tb, err)
	symbols := map[string]bool{}
	for i := range series {
		seriesLabels(i).Range(func(l labels.Label) {
			symbols[l.Name] = true
			symbols[l.Value] = true
		})
	}
	for _, s := range slices.Sorted(maps.Keys(symbols)) {
		require.NoError(tb, w.AddSymbol(s))
	}
	for i := range series {
		require.NoError(tb, w.AddSeries(storage.SeriesRef(i), seriesLabels(i), seriesChunk(i)))
	}
	require.NoError(tb, w.Close())
	ix := openCounting(tb, path)
	defer ix.Close()
	all, err := ix.Postings(tb.Context(), "", "")
	require.NoError(tb, err)
	refs, err = index.ExpandPostings(all)
	require.NoError(tb, err)
	return path, refs
}

// countingIndex counts the series that Prometheus' reader decodes.
type countingIndex struct {
	promtsdb.IndexReader
	reads int
}

func openCounting(tb testing.TB, path string) *countingIndex {
	ix, err := index.NewFileReader(path, index.DecodePostingsRaw)
	require.NoError(tb, err)
	return &countingIndex{IndexReader: ix}
}

func (c *countingIndex) Series(ref storage.SeriesRef, b *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	c.reads++
	return c.IndexReader.Series(ref, b, metas)
}

// requireSeries reads the first series of an index, and compares them with the written series.
func requireSeries(t *testing.T, ix promtsdb.IndexReader, refs []storage.SeriesRef) {
	var b labels.ScratchBuilder
	var metas []chunks.Meta
	for i, ref := range refs {
		require.NoError(t, ix.Series(ref, &b, &metas))
		require.Equal(t, seriesLabels(i), b.Labels())
		require.Equal(t, []chunks.Meta{seriesChunk(i)}, metas)
	}
}

func TestAScanSwitchesToTheFileAndReadsTheSameSeries(t *testing.T) {
	for series, slowReads := range map[int]int{100: 100, 1000: minReads - 1, minReads * symbolsPerRead: 2*minReads - 1} {
		path, refs := writeIndex(t, series)
		slow := openCounting(t, path)
		ix := Wrap(slow, path)
		requireSeries(t, ix, refs)
		require.Equal(t, slowReads, slow.reads)

		var b labels.ScratchBuilder
		require.NoError(t, ix.Series(refs[1], &b, nil))
		require.NoError(t, ix.Close())
		require.Equal(t, seriesLabels(1), b.Labels())
		require.Zero(t, openFiles.Load())
	}
}

func TestAScanContinuesIfTheIndexIsRemoved(t *testing.T) {
	path, refs := writeIndex(t, 1000)
	ix := Wrap(openCounting(t, path), path)
	defer ix.Close()
	require.NoError(t, os.Remove(path))
	requireSeries(t, ix, refs)
}

func TestAScanReportsADamagedSeries(t *testing.T) {
	path, refs := writeIndex(t, 1000)
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	data[refs[900]*16+2] ^= 1
	require.NoError(t, os.WriteFile(path, data, 0o600))
	ix := Wrap(openCounting(t, path), path)
	defer ix.Close()
	requireSeries(t, ix, refs[:900])
	require.ErrorContains(t, ix.Series(refs[900], new(labels.ScratchBuilder), nil), "checksum")
}

func TestMemoryMapsAreLimited(t *testing.T) {
	path, refs := writeIndex(t, 1)
	var b labels.ScratchBuilder
	for i := range maxFiles + 1 {
		slow := openCounting(t, path)
		ix := Wrap(slow, path)
		t.Cleanup(func() { require.NoError(t, ix.Close()) })
		for range minReads {
			require.NoError(t, ix.Series(refs[0], &b, nil))
		}
		require.Equal(t, i < maxFiles, slow.reads < minReads)
	}
}

func BenchmarkSeries(b *testing.B) {
	path, refs := writeIndex(b, 10_000)
	for name, ix := range map[string]promtsdb.IndexReader{"prometheus": openCounting(b, path), "file": Wrap(openCounting(b, path), path)} {
		b.Run(name, func(b *testing.B) {
			var builder labels.ScratchBuilder
			var metas []chunks.Meta
			for i := 0; b.Loop(); i++ {
				if ix.Series(refs[i%len(refs)], &builder, &metas) != nil || builder.Labels().IsEmpty() {
					b.Fatal("series not read")
				}
			}
		})
		require.NoError(b, ix.Close())
	}
}
