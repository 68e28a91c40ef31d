package overlap

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/ship/importer"
)

// thinned is a block's series without the samples that other sources cover.
type thinned struct {
	storage.ChunkSeriesSet
	block *importer.ImportBlock
	// thin changes the chunks of series that have a metric name, and returns a digest of the changes.
	thin func(batch []*thinSeries) (uint64, error)

	batch  []*thinSeries // starts with the current series
	ended  bool
	digest uint64
	err    error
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
	show := t.block.Shown()
	for size := 0; !t.ended && size < batchSamples && len(t.batch) < batchSeries; {
		t.ended = !t.ChunkSeriesSet.Next()
		if t.ended {
			break
		}
		at := t.ChunkSeriesSet.At()
		metas, err := storage.ExpandChunks(at.Iterator(nil))
		if err != nil {
			return err
		}
		for _, m := range metas {
			size += m.Chunk.NumSamples()
		}
		s := &thinSeries{stored: at.Labels(), shown: show(at.Labels()), chunks: metas}
		t.batch = append(t.batch, s)
		if s.shown.Has(model.MetricNameLabel) {
			named = append(named, s)
		}
	}
	digest, err := t.thin(named)
	t.digest += digest
	return err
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
