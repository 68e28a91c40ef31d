package backfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/cmd/muster/remote"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// inputs is a storage.Queryable with the tenant's samples, and the results of this run. It serves one query at a time.
type inputs struct {
	client    *remote.Client
	spool     *remote.Spool
	readers   map[string]*remote.Reader // by selector
	recorders []*recorder
	blocks    []blockdir.Block
	// err is the first failure to read the tenant. Unlike an error of a rule's expression, it ends the run.
	err error
}

// stored returns the tenant's series in an inclusive time range, as sorted sets.
func (in *inputs) stored(ctx context.Context, selector []*labels.Matcher, mint, maxt int64) ([]storage.ChunkSeriesSet, error) {
	key := fmt.Sprint(selector)
	if in.readers[key] == nil {
		in.readers[key] = in.client.NewReader(selector)
	}
	mark := in.spool.Mark()
	err := in.readers[key].Read(ctx, in.spool, mint, maxt)
	return in.spool.Series(mark), err
}

func (in *inputs) Querier(mint, maxt int64) (storage.Querier, error) {
	in.spool.Reset(0)
	return &querier{Querier: storage.NoopQuerier(), inputs: in, all: storage.SelectHints{Start: mint, End: maxt}}, nil
}

type querier struct {
	storage.Querier // the engine needs no label lookups
	*inputs
	all  storage.SelectHints
	open []*blockdir.Reader
}

func (q *querier) Select(ctx context.Context, _ bool, hints *storage.SelectHints, selector ...*labels.Matcher) storage.SeriesSet {
	hints = cmp.Or(hints, &q.all)
	sets, err := q.stored(ctx, selector, hints.Start, hints.End)
	if err == nil {
		var own []storage.ChunkSeriesSet
		own, err = q.recorded(ctx, selector, hints.Start, hints.End)
		sets = append(sets, own...)
	}
	if err != nil {
		q.err = cmp.Or(q.err, err)
		return storage.ErrSeriesSet(err)
	}
	return &sampleSet{ChunkSeriesSet: remote.Merge(sets), failed: &q.err}
}

// recorded returns the results of this run that match a selector.
func (q *querier) recorded(ctx context.Context, selector []*labels.Matcher, mint, maxt int64) (sets []storage.ChunkSeriesSet, _ error) {
	for _, r := range q.recorders {
		if r.mayMatch(selector) {
			sets = append(sets, r.unwritten.selectSeries(selector))
		}
	}
	if len(sets) == 0 {
		return nil, nil
	}
	for _, b := range q.blocks {
		if b.MinTime > maxt || b.MaxTime <= mint {
			continue
		}
		block, err := blockdir.Open(b.Dir)
		if err != nil {
			return nil, err
		}
		q.open = append(q.open, block)
		sets = append(sets, block.Querier.Select(ctx, true, &storage.SelectHints{Start: mint, End: maxt, DisableTrimming: true}, slices.Clone(selector)...))
	}
	return sets, nil
}

func (q *querier) Close() (err error) {
	for _, block := range q.open {
		err = errors.Join(err, block.Close())
	}
	return err
}

// sampleSet presents chunks as samples. It decodes a series' chunks only when that is iterated.
type sampleSet struct {
	storage.ChunkSeriesSet
	failed *error
}

func (s *sampleSet) Err() error {
	*s.failed = cmp.Or(*s.failed, s.ChunkSeriesSet.Err())
	return s.ChunkSeriesSet.Err()
}

func (s *sampleSet) At() storage.Series {
	series := s.ChunkSeriesSet.At()
	return &storage.SeriesEntry{Lset: series.Labels(), SampleIteratorFn: func(reuse chunkenc.Iterator) chunkenc.Iterator {
		all, err := storage.ExpandChunks(series.Iterator(nil))
		*s.failed = cmp.Or(*s.failed, err)
		iterables := make([]chunkenc.Iterable, len(all))
		for i, c := range all {
			iterables[i] = c.Chunk
		}
		if len(all) == 0 {
			return chunkenc.NewNopIterator()
		}
		return storage.ChainSampleIteratorFromIterables(reuse, iterables)
	}}
}

// results holds the encoded results of one rule.
type results struct {
	series map[uint64]*resultSeries // by the hash of the labels
	bytes  int64
}

type resultSeries struct {
	labels labels.Labels
	chunks []chunks.Meta
}

func (s *resultSeries) Labels() labels.Labels { return s.labels }
func (s *resultSeries) Iterator(chunks.Iterator) chunks.Iterator {
	return storage.NewListChunkSeriesIterator(s.chunks...)
}

// add encodes samples that are newer than the series' earlier samples.
func (r *results) add(samples promql.Series) error {
	encoded, err := storage.ExpandChunks(storage.NewSeriesToChunkEncoder(promql.NewStorageSeries(samples)).Iterator(nil))
	if r.series == nil {
		r.series = map[uint64]*resultSeries{}
	}
	hash := samples.Metric.Hash()
	s := cmp.Or(r.series[hash], &resultSeries{labels: samples.Metric})
	r.series[hash] = s
	s.chunks = append(s.chunks, encoded...)
	for _, c := range encoded {
		r.bytes += int64(len(c.Chunk.Bytes()))
	}
	return err
}

// selectSeries returns the sorted series that match a selector.
func (r *results) selectSeries(selector []*labels.Matcher) storage.ChunkSeriesSet {
	found := &resultSet{}
	for _, s := range r.series {
		if !slices.ContainsFunc(selector, func(m *labels.Matcher) bool { return !m.Matches(s.labels.Get(m.Name)) }) {
			found.left = append(found.left, s)
		}
	}
	slices.SortFunc(found.left, func(a, b *resultSeries) int { return labels.Compare(a.labels, b.labels) })
	return found
}

type resultSet struct {
	at   *resultSeries
	left []*resultSeries
}

func (s *resultSet) Next() bool {
	if len(s.left) == 0 {
		return false
	}
	s.at, s.left = s.left[0], s.left[1:]
	return true
}

func (s *resultSet) At() storage.ChunkSeries         { return s.at }
func (*resultSet) Err() error                        { return nil }
func (*resultSet) Warnings() annotations.Annotations { return nil }
