package fold

import (
	"context"
	"math"
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

const (
	// taskPoints is about the number of samples and steps in one task, which takes a millisecond or two.
	taskPoints = 1 << 17
	// seriesPoints is the fixed cost of a series.
	seriesPoints = 100
	// workerBytes limits the groups that a goroutine keeps to itself. It adds further groups under the table's lock.
	workerBytes = 1 << 20
)

// A Table collects the results of a plan. Add, AddSelected and Merge may run concurrently.
type Table struct {
	Plan
	memory *budget.Account

	mu     sync.Mutex
	shared *groups
}

// NewTable returns an empty table. It charges the account, which the caller must close.
func NewTable(p Plan, memory *budget.Account) *Table {
	t := &Table{Plan: p, memory: memory}
	t.shared = newGroups(&t.Plan, memory)
	return t
}

// A Source returns one goroutine's series by their indexes. Only its labels outlast the next call.
type Source func(index int) (*dedup.Series, error)

// Add evaluates n series, which the engine would read in the order of their labels.
func (t *Table) Add(ctx context.Context, helpers *Helpers, n int, newSource func() Source) error {
	return t.evaluate(ctx, helpers, n, newSource, false)
}

// AddSelected evaluates all series of a selector, which the engine would read in the given order.
func (t *Table) AddSelected(ctx context.Context, helpers *Helpers, all []*dedup.Series) error {
	return t.evaluate(ctx, helpers, len(all), ListSource(all), true)
}

// ListSource returns the argument of Add for a list.
func ListSource(all []*dedup.Series) func() Source {
	return func() Source {
		return func(i int) (*dedup.Series, error) { return all[i], nil }
	}
}

func (t *Table) evaluate(ctx context.Context, helpers *Helpers, n int, newSource func() Source, isRanked bool) error {
	scratch := t.memory.Part()
	defer scratch.Close()
	var workers []*worker
	size := int(max(taskPoints/(t.samples()+int64(t.Steps)+seriesPoints), 1))
	err := helpers.Run(ctx, n, size, func() Task {
		w := &worker{table: t, source: newSource(), isRanked: isRanked, evaluator: newEvaluator(&t.Plan, scratch), own: newGroups(&t.Plan, scratch)}
		workers = append(workers, w)
		return w.run
	})
	if err != nil {
		return err
	}
	for _, w := range workers {
		if err := w.own.export(t.merge); err != nil {
			return err
		}
	}
	return nil
}

// A worker evaluates the series of one goroutine.
type worker struct {
	table     *Table
	source    Source
	isRanked  bool
	evaluator *evaluator
	own       *groups
	buffer    []byte
}

func (w *worker) run(ctx context.Context, from, to int) error {
	if w.own.bytes == 0 { // for the evaluator's values
		if err := w.own.charge(pointBytes * int64(w.table.Steps)); err != nil {
			return err
		}
	}
	for i := from; i < to; i++ {
		s, err := w.source(i)
		if err != nil {
			return err
		}
		id := identity{labels: s.Lset}
		if w.isRanked {
			id.rank = i
		}
		if err := w.add(ctx, id, s); err != nil {
			return err
		}
	}
	return nil
}

func (w *worker) add(ctx context.Context, id identity, s *dedup.Series) error {
	t := w.table
	if t.Function != "" && t.Aggregation != 0 && (s.Lset.Has(model.MetricTypeLabel) || s.Lset.Has(model.MetricUnitLabel)) {
		return ErrLabels
	}
	values, err := w.evaluator.evaluate(ctx, s)
	if err != nil || len(values) == 0 {
		return err
	}
	key := t.GroupKey(s.Lset, &w.buffer)
	if t.Aggregation != 0 && (w.own.bytes < workerBytes || w.own.byKey[key] != nil) {
		return w.own.add(key, id, values)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.shared.add(key, id, values)
}

// Finish passes each series of results to emit, which may retain the labels but not the points. The engine's aggregation
// of these series only changes their labels, if it has sum in place of count. Without a function, a stale marker ends
// each value's lookback.
func (t *Table) Finish(emit func(labels.Labels, []promql.FPoint) error) error {
	if err := t.memory.Charge(2 * pointBytes * int64(t.Steps)); err != nil {
		return err
	}
	var points []promql.FPoint
	return t.shared.each(func(r row) error {
		points = points[:0]
		for _, v := range r.values {
			points = t.appendPoint(points, v.step, v.value)
		}
		for step, c := range r.cells {
			if c.count == 0 {
				continue
			}
			v, isProven := t.result(c)
			if !isProven {
				return ErrValues
			}
			points = t.appendPoint(points, step, v)
		}
		if len(points) == 0 {
			return nil
		}
		return emit(r.labels, points)
	})
}

func (t *Table) appendPoint(out []promql.FPoint, step int, v float64) []promql.FPoint {
	if n := len(out); n > 0 && out[n-1].T == t.end(step) {
		out = out[:n-1] // the stale marker of the step before
	}
	out = append(out, promql.FPoint{T: t.end(step), F: v})
	if t.Function == "" {
		out = append(out, promql.FPoint{T: t.end(step + 1), F: math.Float64frombits(value.StaleNaN)})
	}
	return out
}
