package pieces

import (
	"sort"

	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/tsdb"
)

// Memory in bytes.
const (
	pointBytes  = 16
	seriesBytes = 256 // in the matrix and its index while both grow, without labels
)

// Result joins the results of consecutive pieces. It shares no memory with them.
type Result struct {
	steps  Steps
	matrix promql.Matrix
	index  map[string]int // into matrix, by labels
	size   Size
}

// Size is the memory of a result, and its samples as the engine counts them for its limit.
type Size struct{ Bytes, Samples int64 }

// NewResult returns an empty result for a query with the given steps.
func NewResult(steps Steps) *Result {
	return &Result{steps: steps, matrix: promql.Matrix{}, index: map[string]int{}}
}

// Size returns the size of the result so far.
func (r *Result) Size() Size { return r.size }

// Add appends the points that m has at the steps of the next piece. It first passes the growth to reserve, and changes
// nothing if that fails.
func (r *Result) Add(m promql.Matrix, piece Steps, reserve func(Size) error) error {
	later := int((r.steps.End() - piece.End()) / piece.Interval)
	var more Size
	for _, s := range m {
		r.addGrowth(&more, within(s, piece), later)
	}
	if err := reserve(more); err != nil {
		return err
	}
	r.size.Bytes += more.Bytes
	r.size.Samples += more.Samples
	for _, s := range m {
		r.addSeries(within(s, piece), later)
	}
	return nil
}

func (r *Result) addGrowth(more *Size, s promql.Series, later int) {
	var old promql.Series
	if i, ok := r.index[string(tsdb.LabelBytes(s.Metric))]; ok {
		old = r.matrix[i]
	} else if len(s.Floats)+len(s.Histograms) > 0 {
		more.Bytes += seriesBytes + 2*int64(s.Metric.ByteSize())
	}
	more.Bytes += pointBytes * int64(capacity(old.Floats, len(s.Floats), later)-cap(old.Floats))
	more.Bytes += pointBytes * int64(capacity(old.Histograms, len(s.Histograms), later)-cap(old.Histograms))
	more.Samples += int64(len(s.Floats))
	for _, p := range s.Histograms {
		more.Bytes += int64(p.H.Size())
		more.Samples += int64(p.H.Size()+8) / pointBytes
	}
}

func (r *Result) addSeries(s promql.Series, later int) {
	if len(s.Floats)+len(s.Histograms) == 0 {
		return
	}
	i, ok := r.index[string(tsdb.LabelBytes(s.Metric))]
	if !ok {
		i = len(r.matrix)
		r.index[string(tsdb.LabelBytes(s.Metric))] = i
		r.matrix = append(r.matrix, promql.Series{Metric: s.Metric.Copy()})
	}
	to := &r.matrix[i]
	to.Floats = append(grow(to.Floats, len(s.Floats), later), s.Floats...)
	to.Histograms = grow(to.Histograms, len(s.Histograms), later)
	for _, p := range s.Histograms {
		to.Histograms = append(to.Histograms, promql.HPoint{T: p.T, H: p.H.Copy()})
	}
}

// Finish returns the series in the engine's order. Add must not be called afterwards.
func (r *Result) Finish() promql.Matrix {
	r.index = nil
	sort.Sort(r.matrix)
	return r.matrix
}

// capacity returns the capacity for n more points. It doubles, but leaves no more room than the later steps can fill.
func capacity[P any](points []P, n, later int) int {
	if needed := len(points) + n; needed > cap(points) {
		return needed + min(needed, later)
	}
	return cap(points)
}

func grow[P any](points []P, n, later int) []P {
	if size := capacity(points, n, later); size > cap(points) {
		return append(make([]P, 0, size), points...)
	}
	return points
}

func within(s promql.Series, steps Steps) promql.Series {
	s.Floats = between(s.Floats, steps, func(p promql.FPoint) int64 { return p.T })
	s.Histograms = between(s.Histograms, steps, func(p promql.HPoint) int64 { return p.T })
	return s
}

func between[P any](points []P, steps Steps, timeOf func(P) int64) []P {
	from := sort.Search(len(points), func(i int) bool { return timeOf(points[i]) >= steps.Start })
	to := sort.Search(len(points), func(i int) bool { return timeOf(points[i]) > steps.End() })
	return points[from:to]
}
