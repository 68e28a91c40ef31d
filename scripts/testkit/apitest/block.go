package apitest

import (
	"bytes"
	"context"
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Block is a block in the bucket of a Gateway.
type Block struct {
	ID          ulid.ULID
	Sources     []ulid.ULID // nil if the block was never compacted
	External    labels.Labels
	Downsampled bool
	// MinTime and MaxTime are the range in meta.json, with an exclusive end. If MaxTime is 0, the range is
	// that of the chunks.
	MinTime, MaxTime int64
	Series           []BlockSeries

	// A block from ListBlocks has a directory instead of Series.
	dir   string
	names []string // label names; nil until a Gateway has loaded the block
}

// BlockSeries is one chunk of a series in a Block.
type BlockSeries struct {
	Labels labels.Labels
	Chunk  chunks.Meta
}

// span returns the block's inclusive time range.
func (b Block) span() (mint, maxt int64) {
	if b.MaxTime != 0 {
		return b.MinTime, b.MaxTime - 1
	}
	mint, maxt = b.Series[0].Chunk.MinTime, b.Series[0].Chunk.MaxTime
	for _, s := range b.Series {
		mint, maxt = min(mint, s.Chunk.MinTime), max(maxt, s.Chunk.MaxTime)
	}
	return mint, maxt
}

// UploadMeta writes the block's meta.json, which is all that the catalogue reads.
func (b Block) UploadMeta(t testing.TB, to objstore.Bucket) {
	t.Helper()
	text, err := b.meta(promtsdb.BlockStats{})
	require.NoError(t, err)
	require.NoError(t, to.Upload(t.Context(), b.ID.String()+"/meta.json", bytes.NewReader(text)))
}

// blockMeta is the content of meta.json. Prometheus' blocks have no section for Thanos.
type blockMeta struct {
	promtsdb.BlockMeta
	Thanos struct {
		Labels     map[string]string `json:"labels"`
		Source     string            `json:"source"`
		Downsample struct {
			Resolution int64 `json:"resolution"`
		} `json:"downsample"`
	} `json:"thanos,omitzero"`
}

func (b Block) meta(stats promtsdb.BlockStats) ([]byte, error) {
	mint, maxt := b.span()
	m, source := blockMeta{BlockMeta: promtsdb.BlockMeta{Version: 1, ULID: b.ID, MinTime: mint, MaxTime: maxt + 1, Stats: stats}}, "compactor"
	m.Compaction.Level, m.Compaction.Sources = 2, b.Sources
	if b.Sources == nil {
		m.Compaction.Level, m.Compaction.Sources, source = 1, []ulid.ULID{b.ID}, "receive"
	}
	if !b.External.IsEmpty() {
		m.Thanos.Labels, m.Thanos.Source = b.External.Map(), source
	}
	if b.Downsampled {
		m.Thanos.Downsample.Resolution = 300_000
	}
	return json.Marshal(m)
}

// FloatSeries returns a series with a sample at each of the ascending times.
func FloatSeries(ls labels.Labels, value func(at int64) float64, times ...int64) BlockSeries {
	c := chunkenc.NewXORChunk()
	app, _ := c.Appender() // an empty chunk has no errors
	for _, at := range times {
		app.Append(0, at, value(at))
	}
	return BlockSeries{ls, chunks.Meta{MinTime: times[0], MaxTime: times[len(times)-1], Chunk: c}}
}

// Write writes a real block into a directory, such as a FILESYSTEM bucket. It merges overlapping chunks
// as a vertical compaction does.
func (b Block) Write(parent string) error {
	dir := filepath.Join(parent, b.ID.String())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	w, err := blockdir.NewWriter(dir, 1<<20)
	if err != nil {
		return err
	}
	defer w.Close()
	sorted := slices.SortedFunc(slices.Values(b.Series), func(a, b BlockSeries) int { return labels.Compare(a.Labels, b.Labels) })
	var same []storage.ChunkSeries
	for i, s := range sorted {
		same = append(same, &storage.ChunkSeriesEntry{Lset: s.Labels, ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator { return storage.NewListChunkSeriesIterator(s.Chunk) }})
		if i+1 < len(sorted) && labels.Equal(sorted[i+1].Labels, s.Labels) {
			continue
		}
		merged, err := storage.ExpandChunks(storage.NewCompactingChunkSeriesMerger(storage.ChainedSeriesMerge)(same...).Iterator(nil))
		if err != nil {
			return err
		}
		if err := w.Add(s.Labels, merged); err != nil {
			return err
		}
		same = nil
	}
	written, err := w.Finish(context.Background())
	if err != nil {
		return err
	}
	text, err := b.meta(written.Stats)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, blockdir.MetaName), text, 0o600)
}

// ReadSeries returns the block's chunks, from its directory if it has one.
func (b Block) ReadSeries() (all []BlockSeries, _ error) {
	if b.dir == "" {
		return b.Series, nil
	}
	block, err := promtsdb.OpenBlock(nil, b.dir, nil, nil)
	if err != nil {
		return nil, err
	}
	defer block.Close()
	q, err := promtsdb.NewBlockChunkQuerier(block, math.MinInt64, math.MaxInt64)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	set := q.Select(context.Background(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "", ""))
	for set.Next() {
		metas, err := storage.ExpandChunks(set.At().Iterator(nil))
		if err != nil {
			return nil, err
		}
		for _, c := range metas {
			if c.Chunk, err = chunkenc.FromData(c.Chunk.Encoding(), bytes.Clone(c.Chunk.Bytes())); err != nil { // the file is memory-mapped
				return nil, err
			}
			all = append(all, BlockSeries{set.At().Labels(), c})
		}
	}
	return all, set.Err()
}
