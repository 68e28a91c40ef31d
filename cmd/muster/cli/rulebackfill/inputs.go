package rulebackfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/proto/temporality"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// inputs provides the tenant's samples, and the results of this run. It serves one query at a time.
type inputs struct {
	client  *remote.Client
	spool   *remote.Spool
	readers map[string]*remote.Reader // by selector
	// spooled lists the reads in the spool. They serve the evaluations up to spooledUntilMs.
	spooled        []spooledRead
	spooledUntilMs int64
	recorders      []*recorder
	blocks         []blockdir.Block
	// err is the first failure to read the tenant. Unlike an error of a rule's expression, it ends the run.
	err error
}

type spooledRead struct {
	selector        string
	mint, maxt      int64
	mark, responses int
}

// reset empties the spool.
func (in *inputs) reset() {
	in.spool.Reset(0)
	in.spooled = nil
	in.spooledUntilMs = math.MinInt64
}

// forRule returns the samples that the cluster would see when it evaluates a rule for a timestamp, which is the last of its
// query. The reads also serve the queries up to untilMs.
func (in *inputs) forRule(r *Rule, t, untilMs int64) storage.Queryable {
	if t > in.spooledUntilMs {
		in.reset()
		in.spooledUntilMs = max(t, untilMs)
	}
	late := slices.DeleteFunc(slices.Clone(r.parents), func(p parent) bool { return !p.isLate() })
	visibleUntil := func(series labels.Labels) int64 {
		last := int64(math.MaxInt64)
		for _, p := range late {
			if series.Get(model.MetricNameLabel) == p.Name() && matches(p.results(), series) {
				last = min(last, t-p.delay.Milliseconds())
			}
		}
		return last
	}
	return in.queryable(querier{aheadMs: in.spooledUntilMs - t, visibleUntil: visibleUntil, counterFunctions: r.counterFunctions})
}

func (in *inputs) queryable(template querier) storage.Queryable {
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		q := template
		q.Querier = storage.NoopQuerier()
		q.inputs = in
		q.all = storage.SelectHints{Start: mint, End: maxt}
		return &q, nil
	})
}

type querier struct {
	storage.Querier // the engine needs no label lookups
	*inputs
	all storage.SelectHints
	// aheadMs extends the reads of the tenant.
	aheadMs int64
	// visibleUntil, if set, returns the last timestamp of a series that the query may see.
	visibleUntil func(labels.Labels) int64
	// counterFunctions is that of the rule.
	counterFunctions map[string]string
	open             []*blockdir.Reader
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
	return &sampleSet{
		ChunkSeriesSet: remote.Merge(sets), mint: hints.Start, maxt: hints.End, visibleUntil: q.visibleUntil, failed: &q.err,
		counterFunction: q.counterFunctions[fmt.Sprint(selector)],
	}
}

// stored returns the tenant's series in at least an inclusive time range, as sorted sets.
func (q *querier) stored(ctx context.Context, selector []*labels.Matcher, mint, maxt int64) ([]storage.ChunkSeriesSet, error) {
	key := fmt.Sprint(selector)
	for _, read := range q.spooled {
		if read.selector == key && read.mint <= mint && maxt <= read.maxt {
			return q.spool.Series(read.mark)[:read.responses], nil
		}
	}
	if q.readers[key] == nil {
		q.readers[key] = q.client.NewReader(selector)
	}
	read := spooledRead{selector: key, mint: mint, maxt: maxt + q.aheadMs, mark: q.spool.Mark()}
	if err := q.readers[key].Read(ctx, q.spool, read.mint, read.maxt); err != nil {
		return nil, err
	}
	read.responses = q.spool.Mark() - read.mark
	q.spooled = append(q.spooled, read)
	return q.spool.Series(read.mark), nil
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

// sampleSet presents the chunks of an inclusive time range as samples. It decodes a series' chunks only when that is iterated.
type sampleSet struct {
	storage.ChunkSeriesSet
	mint, maxt   int64
	visibleUntil func(labels.Labels) int64 // may be nil
	failed       *error

	counterFunction string // see temporality.CounterFunction
	refusal         error
}

func (s *sampleSet) Next() bool {
	if !s.ChunkSeriesSet.Next() {
		return false
	}
	s.refusal = temporality.Check(s.counterFunction, s.ChunkSeriesSet.At().Labels())
	return s.refusal == nil
}

func (s *sampleSet) Err() error {
	err := cmp.Or(s.refusal, s.ChunkSeriesSet.Err())
	*s.failed = cmp.Or(*s.failed, err)
	return err
}

func (s *sampleSet) At() storage.Series {
	series := s.ChunkSeriesSet.At()
	return &storage.SeriesEntry{Lset: series.Labels(), SampleIteratorFn: func(reuse chunkenc.Iterator) chunkenc.Iterator {
		all, err := storage.ExpandChunks(series.Iterator(nil))
		*s.failed = cmp.Or(*s.failed, err)
		iterables := make([]chunkenc.Iterable, 0, len(all))
		for _, c := range all {
			if c.MaxTime >= s.mint && c.MinTime <= s.maxt {
				iterables = append(iterables, c.Chunk)
			}
		}
		if len(iterables) == 0 {
			return chunkenc.NewNopIterator()
		}
		it := storage.ChainSampleIteratorFromIterables(reuse, iterables)
		if s.visibleUntil != nil {
			if last := s.visibleUntil(series.Labels()); last < math.MaxInt64 {
				return &promtsdb.DeletedIterator{Iter: it, Intervals: tombstones.Intervals{{Mint: last + 1, Maxt: math.MaxInt64}}}
			}
		}
		return it
	}}
}
