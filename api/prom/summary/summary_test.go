package summary

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/prom/pieces"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

var functions = []string{"rate", "increase", "min_over_time", "max_over_time", "sum_over_time", "count_over_time", "avg_over_time"}

var oddValues = []float64{
	math.NaN(), math.Float64frombits(0xfff8 << 48), math.Float64frombits(0x7ff0<<48 | 5), math.Float64frombits(value.StaleNaN),
	math.Inf(1), math.Inf(-1), 0, math.Copysign(0, -1), 1e308, -1e308, 5e-324, 1 << 53,
}

func oneOf(r *rand.Rand, values ...float64) float64 { return values[r.IntN(len(values))] }

// unlessReset returns 0 now and then.
func unlessReset(r *rand.Rand, v float64) float64 { return v * float64(min(1, r.IntN(100))) }

// shapes return the next value of a series. A sum of the ordinary shapes must always be proven.
var shapes = []struct {
	isOrdinary bool
	next       func(r *rand.Rand, last float64) float64
}{
	{true, func(r *rand.Rand, last float64) float64 { return unlessReset(r, last+float64(r.IntN(99))) }},
	{true, func(r *rand.Rand, last float64) float64 { return unlessReset(r, last+r.Float64()) }},
	{true, func(r *rand.Rand, _ float64) float64 { return float64(r.IntN(20)) / float64(1000+r.IntN(9000)) }},
	{true, func(r *rand.Rand, _ float64) float64 { return oneOf(r, -1, 0, 1) }},
	{true, func(r *rand.Rand, _ float64) float64 { return oneOf(r, 0.001, 0.001, math.NaN()) }},
	{true, func(*rand.Rand, float64) float64 { return 0.1 }},
	{false, func(r *rand.Rand, _ float64) float64 { return math.Ldexp(r.NormFloat64(), r.IntN(200)-100) }},
	{false, func(r *rand.Rand, _ float64) float64 { return math.Ldexp(r.NormFloat64(), r.IntN(80)-1074) }},
	{false, func(r *rand.Rand, last float64) float64 { return -last + math.Ldexp(1, r.IntN(120)-60) }}, // cancellation and ties
	{false, func(r *rand.Rand, _ float64) float64 { return oneOf(r, 1e40, -1e40, 1e20, -1e20, 0.1) }},
	{false, func(r *rand.Rand, _ float64) float64 { return oneOf(r, 1<<51, 1<<52, -1<<52, 1) }},
	{false, func(r *rand.Rand, _ float64) float64 { return oneOf(r, oddValues...) }},
}

// randomSeries returns a series with gaps that begins and ends anywhere around a period.
func randomSeries(r *rand.Rand, around Period) (s promql.Series, isOrdinary bool) {
	shape := shapes[r.IntN(len(shapes))]
	hasOddValues := r.IntN(8) == 0
	length := around.To - around.From
	interval := 1 + length>>r.IntN(10)
	from := around.From - interval + int64(r.IntN(2))*r.Int64N(length)
	to := around.To + interval - int64(r.IntN(2))*r.Int64N(length)
	histogramsFrom := int64(math.MaxInt64)
	if r.IntN(20) == 0 {
		histogramsFrom = around.From + r.Int64N(length)
	}
	s.Metric = labels.FromStrings("__name__", "m")
	v := 0.0
	for at := from; at <= to; at += interval + r.Int64N(1+interval/10) {
		v = shape.next(r, v)
		switch {
		case r.IntN(200) == 0:
			at += r.Int64N(length / 4)
		case at >= histogramsFrom:
			s.Histograms = append(s.Histograms, promql.HPoint{T: at, H: tsdbutil.GenerateTestFloatHistogram(1)})
		case r.IntN(100) == 0:
			s.Floats = append(s.Floats, promql.FPoint{T: at, F: math.Float64frombits(value.StaleNaN)})
		case hasOddValues && r.IntN(50) == 0:
			s.Floats = append(s.Floats, promql.FPoint{T: at, F: oneOf(r, oddValues...)})
		default:
			s.Floats = append(s.Floats, promql.FPoint{T: at, F: v})
		}
	}
	return s, shape.isOrdinary && !hasOddValues && len(s.Histograms) == 0
}

func (w Windows) period() Period { return Period{w.start(0), w.Ends.End()} }

func storedSeries(t *testing.T, s promql.Series, p Period) *dedup.Series {
	out := &dedup.Series{Period: dedup.Period{MinTime: p.From, MaxTime: p.To}}
	all, err := storage.ExpandChunks(storage.NewSeriesToChunkEncoder(promql.NewStorageSeries(s)).Iterator(nil))
	require.NoError(t, err)
	for _, m := range all {
		out.Chunks = append(out.Chunks, dedup.Chunk{MinTime: m.MinTime, MaxTime: m.MaxTime, Encoding: m.Chunk.Encoding(), Data: m.Chunk.Bytes()})
	}
	return out
}

// summarise computes a function as a repeated query does: with random segments of a table for earlier windows.
func summarise(t *testing.T, r *rand.Rand, s promql.Series, function string, grid Grid, minWidth int64) ([]promql.FPoint, bool) {
	earlier := Windows{pieces.Steps{Start: grid.Ends.Start - r.Int64N(grid.Length/2), Interval: 1, Count: 1 + r.IntN(2)}, grid.Length}
	oldGrid, ok := NewGrid(earlier, minWidth)
	require.True(t, ok)
	old := NewTable(oldGrid, KindOf(function))
	row := old.NewSeries()
	old.Add(labels.EmptyLabels(), row)
	isCached := row.Fold(storedSeries(t, s, earlier.period()))
	old.Add(s.Metric, row)
	old.Trim()

	reused := make([]bool, grid.Segments.Count)
	for i := range reused {
		start := grid.Segments.At(i)
		reused[i] = isCached && oldGrid.Segments.Start <= start && start <= oldGrid.Segments.End() && r.IntN(10) > 0
	}
	table := NewTable(grid, KindOf(function))
	row = table.NewSeries()
	row.Reuse(old, 1, reused)
	for _, p := range grid.Missing(grid.period(), reused) {
		if !row.Fold(storedSeries(t, s, p)) {
			return nil, false
		}
	}
	table.Add(s.Metric, row)
	return row.Evaluate(nil, function, 0)
}

// onEngine returns the float results of Prometheus' engine.
func onEngine(t *testing.T, engine *promql.Engine, s promql.Series, function string, w Windows) []string {
	from := &storage.MockQueryable{MockQuerier: &storage.MockQuerier{
		SelectMockFunction: func(bool, *storage.SelectHints, ...*labels.Matcher) storage.SeriesSet {
			return &oneSeries{SeriesSet: storage.EmptySeriesSet(), series: promql.NewStorageSeries(s)}
		},
	}}
	text := fmt.Sprintf("%s(m[%dms])", function, w.Length)
	step := time.Duration(w.Ends.Interval) * time.Millisecond
	q, err := engine.NewRangeQuery(t.Context(), from, nil, text, time.UnixMilli(w.Ends.Start), time.UnixMilli(w.Ends.End()), step)
	require.NoError(t, err)
	defer q.Close()
	matrix, err := q.Exec(t.Context()).Matrix()
	require.NoError(t, err)
	if len(matrix) == 0 {
		return nil
	}
	require.Empty(t, matrix[0].Histograms)
	return bitsOf(matrix[0].Floats)
}

type oneSeries struct {
	storage.SeriesSet
	series storage.Series
	calls  int
}

func (s *oneSeries) At() storage.Series { return s.series }

func (s *oneSeries) Next() bool {
	s.calls++
	return s.calls == 1
}

func bitsOf(points []promql.FPoint) (texts []string) {
	for _, p := range points {
		texts = append(texts, fmt.Sprintf("%d: %v %x", p.T, p.F, math.Float64bits(p.F)))
	}
	return texts
}

// TestResultsEqualTheEnginesInEveryBit fails if an upgrade of Prometheus changes the arithmetic of a function.
func TestResultsEqualTheEnginesInEveryBit(t *testing.T) {
	const seeds = 6000
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Hour, Parser: parser.NewParser(parser.Options{})})
	compared := map[string]int{}
	for seed := range uint64(seeds) {
		r := rand.New(rand.NewPCG(seed, 1))
		minWidth := 1 + r.Int64N(1<<r.IntN(20))
		w := Windows{Length: minWidth*minWindowSegments + r.Int64N(minWidth<<r.IntN(12))}
		w.Ends = pieces.Steps{Start: r.Int64N(1 << r.IntN(42)), Interval: 1 + r.Int64N(1+w.Length/32), Count: 1}
		if w.Length > 1000 && r.IntN(3) == 0 {
			w.Ends.Count = 1 + r.IntN(maxWindows)
		}
		grid, ok := NewGrid(w, minWidth)
		require.True(t, ok, "seed %d", seed)
		s, isOrdinary := randomSeries(r, w.period())
		for _, function := range functions {
			got, ok := summarise(t, r, s, function, grid, minWidth)
			if !ok {
				require.False(t, isOrdinary && function != "avg_over_time", "%s of seed %d is not proven", function, seed)
				continue
			}
			require.Equal(t, onEngine(t, engine, s, function, w), bitsOf(got), "%s of seed %d", function, seed)
			compared[function] += min(len(got), 1)
		}
	}
	for _, function := range functions {
		require.Greater(t, compared[function], seeds/10, function)
	}
}

func TestATableReportsAllItsMemory(t *testing.T) {
	const day, rows = 86_400_000, 5000
	grid, ok := NewGrid(Windows{pieces.Steps{Start: 1 << 40, Interval: 1, Count: 1}, 28 * day}, 900_000)
	require.True(t, ok)
	r := rand.New(rand.NewPCG(1, 1))
	var s promql.Series
	for at, v := grid.start(0), 0.0; at <= grid.Ends.Start; at += 3_600_000 {
		v += float64(r.IntN(100_000))
		s.Floats = append(s.Floats, promql.FPoint{T: at, F: v})
	}
	heap := func() int64 {
		runtime.GC()
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	table := NewTable(grid, counter)
	row := table.NewSeries()
	require.True(t, row.Fold(storedSeries(t, s, grid.period())))
	before := heap()
	for i := range rows {
		table.Add(labels.FromStrings("__name__", "http_requests_total", "instance", fmt.Sprint(i)), row)
	}
	require.GreaterOrEqual(t, table.Bytes(), heap()-before)
	table.Trim()
	require.GreaterOrEqual(t, table.Bytes(), heap()-before)
	require.Less(t, table.Bytes()/rows, int64(1800))
}
