package estimate

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// Estimated allocations of the PromQL engine, in bytes.
const (
	resultSeriesCost = 128 // bytes per result series, excluding labels and points
	inputSeriesCost  = 128 // bytes per input series, while an operation reads it
	histogramCost    = 168 // bytes per histogram, excluding buckets
	windowPointCost  = 96  // bytes per sample in a range function's window, including intermediate buffers
	stepStatsCost    = 16  // bytes of query statistics per subquery step
	warningCost      = 400 // bytes per warning, such as the warning for each invalid quantile
	// Even for a series with a single point, the engine preallocates points for all steps, up to
	// maxPreallocated.
	maxPreallocated = 5000
)

// estimate is a function that returns upper bounds on an expression's result size and memory use,
// based on the series that have been read so far.
type estimate func() shape

// window describes the times at which an expression is evaluated.
type window struct {
	steps float64
	step  float64 // interval between steps, in milliseconds
	inner bool    // whether the expression is in a subquery
	fixed bool    // whether an @ modifier is used, which gives every series a point at every step
	// inexact is true in a subquery whose steps may lie outside the times that the engine selects.
	inexact bool
}

func (m *Meter) newWindow(span float64, step time.Duration) window {
	if step < time.Millisecond {
		m.err = errors.New("query step must be at least 1ms")
		step = time.Millisecond
	}
	ms := float64(step.Milliseconds())
	m.keepsSeries, m.hasSteps = true, true
	return window{steps: math.Floor(max(span, 0)/ms) + 1, step: ms}
}

// manySteps reports whether the evaluation has so many steps that one extra pass over the series is
// cheap by comparison.
func (w window) manySteps() bool { return w.steps >= 32 }

// result estimates the memory of a PromQL operation that evaluates its inputs in sequence and
// retains them while it builds its output. The work argument is the operation's temporary memory in
// bytes.
func (w window) result(out shape, work float64, inputs ...shape) shape {
	return w.packedResult(out, math.Inf(1), work, inputs...)
}

// packedResult is like window.result, but for operations that never allocate more points than the
// given capacity.
func (w window) packedResult(out shape, capacity, work float64, inputs ...shape) shape {
	out.points = min(out.points, out.series*w.steps)
	slots := out.series * w.steps
	if w.steps > maxPreallocated {
		slots = max(out.series*maxPreallocated, out.points*1.25)
	}
	out.held = out.series*resultSeriesCost + out.labels.sum + min(slots, capacity)*PointBytes +
		min(out.points*out.histograms.max, w.steps*out.histograms.sum)
	out.peak = 0
	var kept float64
	for _, in := range inputs {
		out.peak = max(out.peak, kept+in.peak)
		kept += in.held
		work += in.series * inputSeriesCost
	}
	out.peak = max(out.peak, kept+work+out.held)
	return out
}

// single returns the size estimate for one series with a float sample at every step.
func (w window) single(labelBytes float64) shape {
	return shape{series: 1, points: w.steps, labels: each(1, labelBytes)}
}

// compile returns a function that estimates the memory use of a preprocessed PromQL expression. The
// function keeps no reference to the syntax tree, because the engine modifies the tree during
// evaluation.
func (m *Meter) compile(expr parser.Expr, w window) estimate {
	switch e := expr.(type) {
	case *parser.NumberLiteral:
		s := w.result(w.single(0), 0)
		return func() shape { return s }
	case *parser.ParenExpr:
		return m.compile(e.Expr, w)
	case *parser.UnaryExpr:
		in := m.compile(e.Expr, w)
		return func() shape { s := in(); return w.result(s, 0, s) }
	case *parser.StepInvariantExpr:
		if e.Type() == parser.ValueTypeMatrix {
			return m.compile(e.Expr, w)
		}
		in := m.compile(e.Expr, window{steps: 1, step: w.step, inner: w.inner, inexact: w.inexact})
		return func() shape {
			s := in()
			s.points = s.series * w.steps
			s.held += s.points * PointBytes * 1.5
			s.peak = max(s.peak, s.held)
			return s
		}
	case *parser.VectorSelector:
		s, smoothed := m.selection(e, w, m.lookback), e.Smoothed
		return func() shape {
			in := m.current(s)
			out := w.packedResult(in, 2*in.points, 0)
			if smoothed { // a smoothed selector buffers all samples of a series
				out.peak += s.windowBytes * max(1, w.steps*w.step/s.lookback)
			}
			return out
		}
	case *parser.MatrixSelector: // a range selector at the top level of a query; rangeInput handles range selectors in function arguments
		s := m.rangeSelection(e, w)
		s.rawSamples = true
		return func() shape {
			out := m.current(s)
			out.held = out.series*(resultSeriesCost+16*PointBytes) + out.points*(1.5*PointBytes+out.histograms.sum/max(out.series, 1))
			out.peak = out.held + s.windowBytes
			return out
		}
	case *parser.SubqueryExpr:
		return m.subquery(e, w)
	case *parser.AggregateExpr:
		return m.aggregation(e, w)
	case *parser.BinaryExpr:
		return m.binary(e, w)
	case *parser.Call:
		return m.call(e, w)
	default: // a string literal or an absent parameter
		return func() shape { return shape{} }
	}
}

func (m *Meter) selection(e *parser.VectorSelector, w window, lookback float64) *selection {
	w.fixed = e.Timestamp != nil
	s := &selection{window: w, lookback: max(lookback, 1), offset: e.OriginalOffset.Milliseconds(), noBuckets: e.SkipHistogramBuckets}
	m.selectors[e] = s
	return s
}

func (m *Meter) rangeSelection(e *parser.MatrixSelector, w window) *selection {
	selector, length := e.VectorSelector.(*parser.VectorSelector), float64(e.Range.Milliseconds())
	if selector.Anchored || selector.Smoothed {
		length += 2 * m.lookback
	}
	return m.selection(selector, w, length)
}

func (m *Meter) subquery(e *parser.SubqueryExpr, outer window) estimate {
	span := float64(e.Range.Milliseconds())
	if e.Timestamp == nil {
		span += (outer.steps - 1) * outer.step
	}
	w := m.newWindow(span, cmp.Or(e.Step, DefaultSubqueryStep))
	w.inner = true
	w.inexact = outer.inexact || e.Timestamp != nil || e.Range%time.Millisecond != 0 || e.OriginalOffset%time.Millisecond != 0
	if w.steps > float64(m.maxSteps) {
		m.err = fmt.Errorf("%w: a subquery has %.0f steps, but the setting query_samples allows %d: ask for a shorter range or a larger step", budget.ErrMemory, w.steps, m.maxSteps)
	}
	in := m.compile(e.Expr, w)
	return func() shape {
		s := in()
		s.peak += w.steps * stepStatsCost
		return s
	}
}

// rangeInput returns the memory estimate for a function's range vector argument. The estimate has as
// many points as the function's result, and includes the memory for buffering one series' samples in
// the range.
func (m *Meter) rangeInput(expr parser.Expr, w window) estimate {
	if e, ok := expr.(*parser.MatrixSelector); ok {
		s := m.rangeSelection(e, w)
		return func() shape {
			out := m.current(s)
			out.held, out.peak = s.windowBytes, s.windowBytes
			return out
		}
	}
	in, length := m.compile(expr, w), math.Inf(1)
	if e, ok := expr.(*parser.SubqueryExpr); ok {
		length = float64(e.Range)/float64(cmp.Or(e.Step, DefaultSubqueryStep)) + 1
	}
	return func() shape {
		s := in()
		// The engine copies each histogram without its buckets.
		s.held += min(s.points, length)*(windowPointCost+2*s.histograms.max) + s.points*min(s.histograms.max, histogramCost)
		s.peak, s.points = max(s.peak, s.held), s.series*w.steps
		return s
	}
}

func (m *Meter) call(e *parser.Call, w window) estimate {
	name, main, ranged := e.Func.Name, -1, false
	m.callsInfo = m.callsInfo || name == "info"
	if name == "label_replace" || name == "label_join" {
		return m.relabelling(e, w)
	}
	args, texts := make([]estimate, 0, len(e.Args)), 0.0
	var perStep float64 // temporary memory per step, in bytes
	for _, arg := range e.Args {
		switch arg.Type() {
		case parser.ValueTypeString:
			texts++
			continue
		case parser.ValueTypeMatrix:
			main, ranged, args = len(args), true, append(args, m.rangeInput(arg, w))
			attach(e, &hook{meter: m, results: m.newResults(arg, w)})
			continue
		case parser.ValueTypeVector:
			if main < 0 {
				main = len(args)
			}
		default:
			if strings.Contains(name, "quantile") {
				perStep += warningsOf(arg)
			}
		}
		args = append(args, m.compile(arg, w))
	}
	finish := m.functionResult(e, w)
	return func() shape {
		in := make([]shape, len(args))
		for i, arg := range args {
			in[i] = arg()
		}
		if main < 0 {
			return w.result(w.single(0), 0, in...)
		}
		m.limitWork(name, in[main].series*texts*100)
		out, work := finish(in[main])
		work += perStep * w.steps
		if ranged {
			return w.packedResult(out, 2*out.points, work, in...)
		}
		return w.result(out, work, in...)
	}
}

// warningsOf returns the bytes of warnings that a range-checked parameter, such as a quantile, can
// produce per step.
func warningsOf(param parser.Expr) float64 {
	switch param.(type) {
	case *parser.NumberLiteral, *parser.StepInvariantExpr:
		return 0
	default:
		return warningCost
	}
}

// functionResult returns a function that estimates a PromQL function's result size and temporary
// memory from the estimate for its vector argument.
func (m *Meter) functionResult(e *parser.Call, w window) func(in shape) (out shape, work float64) {
	name, at := e.Func.Name, e.PositionRange()
	quantiles, label := float64(len(e.Args)-2), ""
	if name == "histogram_quantiles" {
		label = textOf(e.Args[1])
	}
	var iterated *selection
	if name == "timestamp" {
		selector, _ := e.Args[0].(*parser.VectorSelector)
		iterated = m.selectors[selector]
	}
	classic := newGrouping([]string{labels.BucketLabel}, true, w.manySteps())
	return func(in shape) (shape, float64) {
		out := in
		if strings.HasPrefix(name, "histogram_") || name == "count_over_time" || name == "timestamp" {
			out.histograms = size{}
		}
		switch name {
		case "scalar":
			return w.single(0), 0
		case "absent", "absent_over_time": // the result's labels come from the selector
			return w.single(float64(at.End - at.Start)), w.result(out, 0).held + 3*PointBytes*w.steps
		case "timestamp": // the engine opens iterators for all series at once
			work := in.series*512 + 3*in.histograms.sum
			if iterated != nil { // an iterator has its own lists of packed or overlapping chunks
				work += 2 * iterated.chunks * dedup.ChunkCost
			}
			return out, work
		case "histogram_quantile", "histogram_fraction": // the engine adds a warning for each invalid le label
			if in.histograms.max == 0 { // the bucket series of a classic histogram collapse into one series
				out = out.resized(in.groupsOf(classic).count)
			}
			return out, in.labels.sum
		case "histogram_quantiles":
			out = out.resized(in.series * quantiles)
			out.points *= quantiles
			return out.withLabel(label, each(out.series, maxFloatText)), in.labels.sum
		case "info":
			var info shape
			for _, s := range m.info {
				info = info.union(s.shape)
			}
			out = out.resized(in.series + min(in.series, info.series))
			out.labels, out.value, out.group = out.labels.plus(each(out.series, info.labels.max)), nil, nil
			return out, w.result(info, 0).held + in.labels.sum
		}
		return out, 0
	}
}

// textOf returns the value of a string literal argument, or "" for any other argument.
func textOf(arg parser.Expr) string {
	if s, ok := arg.(*parser.StringLiteral); ok {
		return s.Val
	}
	return ""
}

// PointBytes is the size in bytes of one result point in the PromQL engine. A histogram counts as
// several points.
const PointBytes = 16

// DefaultSubqueryStep is the step used for subqueries that do not specify one.
const DefaultSubqueryStep = time.Minute
