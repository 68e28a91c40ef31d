package backfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/cmd/muster/remote"
)

// firstStride is the number of evaluation times in a rule's first query. Later queries have as many as fit in memory.
const firstStride = 120

// A recorder fills in the results of one rule, in the order of time.
//
// A time has results if a series of the rule has a sample within half an interval, so that results with other timestamps
// are not doubled. Such a time gets no further series, because the rule may have had other labels then. Only rules that
// share their name are filled series by series.
type recorder struct {
	*Rule
	engine     *promql.Engine
	inputs     *inputs
	expired    Expired
	intervalMs int64
	stride     int
	// previous holds the series of the last evaluation time without an error, by hash. It is nil before the first.
	previous  map[uint64]activeSeries
	unwritten results
	outcome   Outcome
}

type activeSeries struct {
	labels labels.Labels
	isNew  bool // whether this run has recorded its sample
}

func newRecorder(r *Rule, engine *promql.Engine, from *inputs, expired Expired) *recorder {
	return &recorder{
		Rule: r, engine: engine, inputs: from, expired: expired, intervalMs: r.group.Interval().Milliseconds(), stride: firstStride,
		outcome: Outcome{Rule: r.Name(), Namespace: r.group.Namespace, Group: r.group.Group},
	}
}

// errExpression indicates that the rule's expression has failed at one of several times.
var errExpression = errors.New("the expression has failed")

// record fills the evaluation times in an inclusive range.
func (r *recorder) record(ctx context.Context, mint, maxt int64) error {
	for first := r.group.SampleTimeFrom(mint); first <= maxt; {
		n := min(r.stride, int((maxt-first)/r.intervalMs)+1)
		if r.isPinned {
			n = 1
		}
		samples, err := r.recordTimes(ctx, first, n)
		switch {
		case errors.Is(err, errExpression):
			r.stride = n / 2
			continue
		case err != nil:
			return err
		case n == r.stride && samples < maxSamples/4:
			r.stride *= 2
		}
		first += int64(n) * r.intervalMs
	}
	return nil
}

// recordTimes fills n evaluation times, and returns the number of samples that it has held in memory. After
// errExpression, it has changed nothing.
func (r *recorder) recordTimes(ctx context.Context, first int64, n int) (int, error) {
	stored, err := r.storedResults(ctx, first-r.intervalMs, n+1)
	if err != nil {
		return 0, err
	}
	var missing []int64
	for i := range n {
		if !r.hasResults(stored, i+1) {
			missing = append(missing, first+int64(i)*r.intervalMs)
		}
	}
	var found evaluation
	if len(missing) > 0 {
		query, err := r.engine.NewRangeQuery(ctx, r.inputs, nil, r.Query().String(), time.UnixMilli(missing[0]), time.UnixMilli(missing[len(missing)-1]), r.group.Interval())
		if err != nil {
			return 0, err
		}
		defer query.Close()
		found.matrix, found.err = query.Exec(ctx).Matrix()
		found.peak = query.Stats().Samples.PeakSamples
	}
	switch {
	case r.inputs.err != nil || ctx.Err() != nil:
		return 0, cmp.Or(r.inputs.err, ctx.Err())
	case found.err != nil && n > 1:
		return 0, errExpression
	case errors.As(found.err, new(promql.ErrTooManySamples)):
		return 0, fmt.Errorf("one evaluation needs more than %d samples in memory: record its parts first", maxSamples)
	}
	return max(found.peak, len(stored)*n), r.fill(ctx, first, n, stored, &found)
}

// A sampleKind tells whether a series has a sample near an evaluation time.
type sampleKind uint8

const (
	noSample sampleKind = iota
	staleMarker
	ordinarySample
)

// storedSeries is a series of the rule that the tenant has, with a sampleKind for each evaluation time.
type storedSeries struct {
	labels labels.Labels
	kinds  []sampleKind
}

// storedResults returns the tenant's series of the rule at n evaluation times, by hash.
func (r *recorder) storedResults(ctx context.Context, first int64, n int) (map[uint64]storedSeries, error) {
	mint := first - r.intervalMs/2
	r.inputs.spool.Reset(0)
	sets, err := r.inputs.stored(ctx, r.results(), mint, mint+int64(n)*r.intervalMs-1)
	if err != nil {
		return nil, err
	}
	stored := map[uint64]storedSeries{}
	all := &sampleSet{ChunkSeriesSet: remote.Merge(sets), failed: &err}
	var it chunkenc.Iterator
	for all.Next() {
		series := all.At()
		kinds := make([]sampleKind, n)
		it = series.Iterator(it)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			if i := (it.AtT() - mint) / r.intervalMs; i >= 0 && i < int64(n) {
				kinds[i] = kindOf(it, kind)
			}
		}
		err = cmp.Or(err, it.Err())
		stored[series.Labels().Hash()] = storedSeries{series.Labels(), kinds}
	}
	return stored, cmp.Or(all.Err(), err)
}

func kindOf(it chunkenc.Iterator, kind chunkenc.ValueType) sampleKind {
	var v float64
	if kind == chunkenc.ValFloat {
		_, v = it.At()
	} else {
		_, h := it.AtFloatHistogram(nil)
		v = h.Sum
	}
	if value.IsStaleNaN(v) {
		return staleMarker
	}
	return ordinarySample
}

func (s storedSeries) has(i int) bool { return s.kinds != nil && s.kinds[i] != noSample }

// hasResults reports whether the evaluation time at an index needs no evaluation.
func (r *recorder) hasResults(stored map[uint64]storedSeries, i int) bool {
	for _, s := range stored {
		if s.has(i) {
			return !r.sharesName
		}
	}
	return false
}

// activeIn returns the stored series that continue at the evaluation time at an index, if they are known to be this rule's.
func (r *recorder) activeIn(stored map[uint64]storedSeries, i int) map[uint64]activeSeries {
	active := map[uint64]activeSeries{}
	for hash, s := range stored {
		if s.kinds[i] == ordinarySample && !r.sharesName {
			active[hash] = activeSeries{labels: s.labels}
		}
	}
	return active
}

// evaluation is the result of a rule's expression at several times.
type evaluation struct {
	matrix promql.Matrix
	err    error
	peak   int
}

// next implements rules.QueryFunc for ascending times.
func (e *evaluation) next(_ context.Context, _ string, at time.Time) (vector promql.Vector, _ error) {
	t := at.UnixMilli()
	for i := range e.matrix {
		s := &e.matrix[i]
		if j, found := slices.BinarySearchFunc(s.Floats, t, func(p promql.FPoint, t int64) int { return cmp.Compare(p.T, t) }); found {
			vector = append(vector, promql.Sample{Metric: s.Metric, T: t, F: s.Floats[j].F})
		} else if j, found := slices.BinarySearchFunc(s.Histograms, t, func(p promql.HPoint, t int64) int { return cmp.Compare(p.T, t) }); found {
			vector = append(vector, promql.Sample{Metric: s.Metric, T: t, H: s.Histograms[j].H})
		}
	}
	return vector, e.err
}

// fill records the results and stale markers that n evaluation times lack. stored begins one time earlier.
func (r *recorder) fill(ctx context.Context, first int64, n int, stored map[uint64]storedSeries, found *evaluation) error {
	if r.previous == nil {
		r.previous = r.activeIn(stored, 0)
	}
	added := batch{}
	for i := 1; i <= n; i++ {
		t := first + int64(i-1)*r.intervalMs
		active, isPresent := r.activeIn(stored, i), r.hasResults(stored, i)
		var vector promql.Vector
		if !isPresent {
			var err error
			if vector, err = r.Eval(ctx, 0, time.UnixMilli(t), found.next, nil, r.group.Spec.Limit); err != nil { // the cluster would record nothing either
				r.outcome.Failed++
				r.outcome.Error = cmp.Or(r.outcome.Error, remote.TimeText(t)+": "+err.Error())
				continue
			}
		}
		filled := false
		for _, s := range vector {
			hash := s.Metric.Hash()
			active[hash] = activeSeries{labels: s.Metric, isNew: !stored[hash].has(i)}
			if active[hash].isNew {
				added.add(hash, s)
				filled = true
			}
		}
		for hash, s := range r.previous {
			if _, continues := active[hash]; !continues && !stored[hash].has(i) && (s.isNew || !isPresent) {
				added.add(hash, promql.Sample{Metric: s.labels, T: t, F: math.Float64frombits(value.StaleNaN)})
			}
		}
		r.previous = active
		r.outcome.count(filled, isPresent || len(vector) > 0)
	}
	return r.keep(added)
}

func (o *Outcome) count(filled, hasResults bool) {
	switch {
	case filled:
		o.Filled++
	case hasResults:
		o.Present++
	default:
		o.Empty++
	}
}

// batch holds new samples by the hash of their series.
type batch map[uint64]*promql.Series

func (b batch) add(hash uint64, s promql.Sample) {
	if b[hash] == nil {
		b[hash] = &promql.Series{Metric: s.Metric}
	}
	if s.H != nil {
		b[hash].Histograms = append(b[hash].Histograms, promql.HPoint{T: s.T, H: s.H})
	} else {
		b[hash].Floats = append(b[hash].Floats, promql.FPoint{T: s.T, F: s.F})
	}
}

// keep adds a batch to the results, unless one of its samples would expire.
func (r *recorder) keep(added batch) error {
	for _, s := range added {
		first := int64(math.MaxInt64)
		if len(s.Floats) > 0 {
			first = s.Floats[0].T
		}
		if len(s.Histograms) > 0 {
			first = min(first, s.Histograms[0].T)
		}
		if err := r.expired.checkResult(s.Metric, first); err != nil {
			return err
		}
		if err := r.unwritten.add(*s); err != nil {
			return err
		}
		r.outcome.Samples += int64(len(s.Floats) + len(s.Histograms))
	}
	return nil
}
