package overlap

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/dedup"
)

// thinned is a block's series without the samples that other sources cover.
type thinned struct {
	storage.ChunkSeriesSet
	// show returns the labels that queries show for a series of the set.
	show func(labels.Labels) labels.Labels
	// thin changes the chunks of series that have a metric name, and returns a digest of the changes.
	thin func(batch []*thinSeries) (uint64, error)

	batch []*thinSeries // starts with the current series
	// hasNext is true if the ChunkSeriesSet is at a series that has not been read.
	hasBegun, hasNext bool
	digest            uint64
	err               error
}

type thinSeries struct {
	stored, shown labels.Labels
	chunks        []chunks.Meta
	preferred     samples
}

func (t *thinned) Apply(set storage.ChunkSeriesSet) storage.ChunkSeriesSet {
	t.ChunkSeriesSet = set
	return t
}

func (t *thinned) Digest() uint64 { return t.digest }

func (t *thinned) Next() bool {
	if len(t.batch) > 0 {
		t.batch = t.batch[1:]
	}
	if len(t.batch) == 0 && t.err == nil {
		t.err = t.readBatch()
	}
	return len(t.batch) > 0 && t.err == nil
}

func (t *thinned) At() storage.ChunkSeries {
	metas := t.batch[0].chunks
	return &storage.ChunkSeriesEntry{Lset: t.batch[0].stored, ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
		return storage.NewListChunkSeriesIterator(metas...)
	}}
}

func (t *thinned) Err() error { return cmp.Or(t.err, t.ChunkSeriesSet.Err()) }

func (t *thinned) readBatch() error {
	var named []*thinSeries
	for size := 0; size < batchSamples && len(t.batch) < batchSeries; {
		s, err := t.readSeries()
		if err != nil {
			return err
		}
		if s.stored.IsEmpty() {
			break
		}
		for _, m := range s.chunks {
			size += m.Chunk.NumSamples()
		}
		t.batch = append(t.batch, s)
		if s.shown.Has(model.MetricNameLabel) {
			named = append(named, s)
		}
	}
	digest, err := t.thin(named)
	t.digest += digest
	return err
}

// readSeries returns the next series, merged with the following ones of the same labels. At the end, it has no labels.
func (t *thinned) readSeries() (s *thinSeries, err error) {
	s = &thinSeries{}
	if !t.hasBegun {
		t.hasBegun = true
		t.hasNext = t.ChunkSeriesSet.Next()
	}
	parts := 0
	for ; t.hasNext && (parts == 0 || labels.Equal(s.stored, t.ChunkSeriesSet.At().Labels())); parts++ {
		at := t.ChunkSeriesSet.At()
		metas, err := storage.ExpandChunks(at.Iterator(nil))
		if err != nil {
			return nil, err
		}
		s.stored = at.Labels()
		s.chunks = append(s.chunks, metas...)
		t.hasNext = t.ChunkSeriesSet.Next()
	}
	s.shown = t.show(s.stored)
	if parts > 1 {
		slices.SortStableFunc(s.chunks, func(a, b chunks.Meta) int { return cmp.Compare(a.MinTime, b.MinTime) })
		merged := &storage.SeriesEntry{SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator { return dedup.MergeGreatest(s.chunks) }}
		s.chunks, err = storage.ExpandChunks(storage.NewSeriesToChunkEncoder(merged).Iterator(nil))
	}
	return s, err
}

// readSame passes the samples that a source has with the labels of a batch's series to visit, which must not change
// them. A series may come in several parts, in the order of time.
func readSame(ctx context.Context, from source, batch []*thinSeries, within span, visit func(*thinSeries, samples)) error {
	if len(batch) == 0 {
		return nil
	}
	byLabels := map[string][]*thinSeries{}
	for _, s := range batch {
		key := string(s.shown.Bytes(nil))
		byLabels[key] = append(byLabels[key], s)
	}
	return from.read(ctx, []selector{selectorOf(batch)}, within, func(_ int, ls labels.Labels, metas []chunks.Meta) error {
		same := byLabels[string(ls.Bytes(nil))]
		if len(same) == 0 {
			return nil
		}
		found, err := decode(metas, within)
		for _, s := range same {
			visit(s, slices.Clip(found))
		}
		return err
	})
}

// selectorOf matches all series of a batch. They are neighbours in an index, so it usually matches few others.
func selectorOf(batch []*thinSeries) selector {
	all := selector{}
	for _, s := range batch {
		s.shown.Range(func(l labels.Label) { all[l.Name] = append(all[l.Name], l.Value) })
	}
	for name, values := range all {
		if len(values) < len(batch) {
			delete(all, name)
			continue
		}
		slices.Sort(values)
		all[name] = slices.Compact(values)
	}
	return all
}
