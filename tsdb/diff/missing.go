package diff

import (
	"context"
	"errors"
	"maps"
	"math"
	"path/filepath"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/pace"
)

const (
	// heldBytes is how many bytes of labels and chunk metadata may be buffered before the current
	// block is finished.
	heldBytes = 64 << 20
	// seriesBytes is the memory overhead of a buffered series or chunk reference, excluding labels.
	seriesBytes = 100
	// segmentBytes is the size of a block's chunk files.
	segmentBytes = 64 << 20
)

// Missing computes the samples that another replica has and this replica does not. Both series sets
// must be sorted by labels.
type Missing struct {
	ours, theirs           storage.ChunkSeriesSet
	series                 subtraction
	oursValid, theirsValid bool // whether the local and the remote set are positioned on an unprocessed series
	begun                  bool
}

// NewMissing compares the local and the remote series set within the given one-minute intervals, which
// must all lie in one block's time range. The merge function chooses the value if the remote set has
// several values for one timestamp.
func NewMissing(ours, theirs storage.ChunkSeriesSet, in Minutes, merge Merge) *Missing {
	return &Missing{ours: ours, theirs: theirs, series: subtraction{in: in, merge: merge}}
}

// block is a block that is being written. Its index is written last, because the index starts with
// the complete symbol table.
type block struct {
	chunks  *chunks.Writer
	series  []writtenSeries
	bytes   int
	stats   promtsdb.BlockStats
	mint    int64
	maxt    int64
	symbols map[string]struct{}
}

type writtenSeries struct {
	labels labels.Labels
	chunks []chunks.Meta
}

// WriteBlock writes missing samples as a block in dir, and returns the block's metadata instead of
// writing meta.json. If there are no samples, the content of dir should be discarded. The caller
// must call WriteBlock again as long as the boolean result is true.
func (m *Missing) WriteBlock(ctx context.Context, dir string) (meta promtsdb.BlockMeta, more bool, err error) {
	w, err := chunks.NewWriter(filepath.Join(dir, "chunks"), chunks.WithSegmentSize(segmentBytes))
	if err != nil {
		return meta, false, err
	}
	b := &block{chunks: w, mint: math.MaxInt64, maxt: math.MinInt64, symbols: map[string]struct{}{}}
	more, err = m.writeSeries(ctx, b)
	if err = errors.Join(err, w.Close()); err != nil || len(b.series) == 0 {
		return meta, more, err
	}
	if err := b.writeIndex(ctx, filepath.Join(dir, "index")); err != nil {
		return meta, false, err
	}
	return promtsdb.BlockMeta{MinTime: b.mint, MaxTime: b.maxt + 1, Stats: b.stats, Version: 1}, more, nil
}

// writeSeries writes the missing chunks of each series until the block is full. It reports whether
// more series may remain.
func (m *Missing) writeSeries(ctx context.Context, b *block) (more bool, err error) {
	if !m.begun {
		m.begun, m.oursValid, m.theirsValid = true, m.ours.Next(), m.theirs.Next()
	}
	var throttle pace.Throttle
	for ; m.theirsValid; m.theirsValid = m.theirs.Next() {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		if b.bytes >= heldBytes {
			return true, m.ours.Err()
		}
		throttle.Wait()
		theirs := m.theirs.At()
		for m.oursValid && labels.Compare(m.ours.At().Labels(), theirs.Labels()) < 0 {
			m.oursValid = m.ours.Next()
		}
		var ours storage.ChunkSeries
		if m.oursValid && labels.Equal(m.ours.At().Labels(), theirs.Labels()) {
			ours = m.ours.At()
		}
		metas, err := m.series.missing(ours, theirs)
		if err == nil {
			err = b.add(theirs.Labels(), metas)
		}
		if err != nil {
			return false, err
		}
	}
	return false, errors.Join(m.ours.Err(), m.theirs.Err())
}

// add writes the chunks of a series, if there are any.
func (b *block) add(ls labels.Labels, metas []chunks.Meta) error {
	if len(metas) == 0 {
		return nil
	}
	if err := b.chunks.WriteChunks(metas...); err != nil {
		return err
	}
	b.keep(ls.Copy(), metas)
	return nil
}

// keep buffers a series' labels and chunk metadata for the index.
func (b *block) keep(ls labels.Labels, metas []chunks.Meta) {
	b.stats.NumSeries++
	b.bytes += seriesBytes
	ls.Range(func(l labels.Label) {
		b.bytes += len(l.Name) + len(l.Value)
		b.symbols[l.Name], b.symbols[l.Value] = struct{}{}, struct{}{}
	})
	for i := range metas {
		c := &metas[i]
		b.mint, b.maxt = min(b.mint, c.MinTime), max(b.maxt, c.MaxTime)
		blockdir.CountChunk(&b.stats, c.Chunk)
		c.Chunk = nil // the chunk has been written to disk
		b.bytes += seriesBytes
	}
	b.series = append(b.series, writtenSeries{ls, slices.Clip(metas)})
}

func (b *block) writeIndex(ctx context.Context, path string) (err error) {
	w, err := index.NewWriter(ctx, path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	for _, s := range slices.Sorted(maps.Keys(b.symbols)) {
		if err := w.AddSymbol(s); err != nil {
			return err
		}
	}
	for i, s := range b.series {
		if err := w.AddSeries(storage.SeriesRef(i), s.labels, s.chunks...); err != nil {
			return err
		}
	}
	return nil
}
