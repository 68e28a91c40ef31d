package dedup

import (
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

type sample struct {
	t int64
	v float64
}

// floats returns a chunk with the given float samples.
func floats(t require.TestingT, all ...sample) Chunk {
	c := chunkenc.NewXORChunk()
	app, err := c.Appender()
	require.NoError(t, err)
	for _, s := range all {
		app.Append(0, s.t, s.v)
	}
	return Chunk{all[0].t, all[len(all)-1].t, chunkenc.EncXOR, false, 0, c.Bytes()}
}

var always = Period{math.MinInt64, math.MaxInt64}

func drain(t require.TestingT, m *mergedIterator) []sample {
	var out []sample
	for m.Next() != chunkenc.ValNone {
		ts, v := m.At()
		out = append(out, sample{ts, v})
	}
	require.NoError(t, m.Err())
	require.Equal(t, chunkenc.ValNone, m.Next(), "the end is the end")
	return out
}

var values = []float64{-1, 0, 1, 2, math.Inf(1), math.Float64frombits(value.StaleNaN), math.Float64frombits(value.NormalNaN)}

// wins reports whether value a is preferred to value b at the same timestamp: any value beats a
// stale marker, and otherwise the greater bit pattern wins.
func wins(a, b float64) bool {
	if sa, sb := value.IsStaleNaN(a), value.IsStaleNaN(b); sa != sb {
		return sb
	}
	return math.Float64bits(a) > math.Float64bits(b)
}

// TestTheMergeMatchesAMapByTime compares the iterator over random chunks, using both Next and Seek,
// with a reference map from timestamp to winning value.
func TestTheMergeMatchesAMapByTime(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		best := map[int64]float64{}
		var chunks []Chunk
		for range rapid.IntRange(0, 6).Draw(rt, "chunks") {
			times := rapid.SliceOfNDistinct(rapid.Int64Range(0, 40), 1, 12, rapid.ID[int64]).Draw(rt, "times")
			slices.Sort(times)
			var all []sample
			for _, ts := range times {
				s := sample{ts, rapid.SampledFrom(values).Draw(rt, "value")}
				all = append(all, s)
				if v, ok := best[ts]; !ok || wins(s.v, v) {
					best[ts] = s.v
				}
			}
			c := floats(rt, all...)
			chunks = append(chunks, c)
			if rapid.Bool().Draw(rt, "twice") {
				chunks = append(chunks, c)
			}
		}
		p := Period{rapid.Int64Range(-1, 41).Draw(rt, "mint"), rapid.Int64Range(-1, 41).Draw(rt, "maxt")}
		var want []sample
		for _, ts := range slices.Sorted(maps.Keys(best)) {
			if p.MinTime <= ts && ts <= p.MaxTime {
				want = append(want, sample{ts, best[ts]})
			}
		}
		requireSameBits(rt, want, drain(rt, newMergedIterator(chunks, p)))

		// A random sequence of Next and Seek calls must return the same samples as on the reference
		// list.
		m, at := newMergedIterator(chunks, p), -1
		for range 12 {
			var kind chunkenc.ValueType
			if rapid.Bool().Draw(rt, "next") {
				at++
				kind = m.Next()
			} else {
				to := rapid.Int64Range(-1, 42).Draw(rt, "to")
				for at = max(at, 0); at < len(want) && want[at].t < to; {
					at++
				}
				kind = m.Seek(to)
			}
			if at >= len(want) {
				require.Equal(rt, chunkenc.ValNone, kind)
				return
			}
			require.Equal(rt, chunkenc.ValFloat, kind)
			ts, v := m.At()
			requireSameBits(rt, []sample{want[at]}, []sample{{ts, v}})
		}
	})
}

// requireSameBits compares samples by bit pattern, because NaN is not equal to itself.
func requireSameBits(t require.TestingT, want, got []sample) {
	bits := func(in []sample) (out [][2]uint64) {
		for _, s := range in {
			out = append(out, [2]uint64{uint64(s.t), math.Float64bits(s.v)})
		}
		return out
	}
	require.Equal(t, bits(want), bits(got))
}

func TestEqualChunksAreReadOnce(t *testing.T) {
	a := floats(t, sample{1, 1}, sample{2, 2})
	b := floats(t, sample{3, 3})
	longer := floats(t, sample{1, 1}, sample{2, 2}, sample{3, 3})
	require.Len(t, RowsOf([]Chunk{a, b, a, b, a}), 1)
	require.Len(t, RowsOf([]Chunk{a, b, longer}), 2)
}

func histograms(t require.TestingT, counter bool, at ...int64) Chunk {
	c := chunkenc.NewHistogramChunk()
	app, err := c.Appender()
	require.NoError(t, err)
	for _, ts := range at {
		h := tsdbutil.GenerateTestHistogram(ts)
		if !counter {
			h = tsdbutil.GenerateTestGaugeHistogram(ts)
		}
		_, _, app, err = app.AppendHistogram(nil, 0, ts, h, false)
		require.NoError(t, err)
	}
	return Chunk{at[0], at[len(at)-1], chunkenc.EncHistogram, false, 0, c.Bytes()}
}

func TestHistogramsMerge(t *testing.T) {
	m := newMergedIterator([]Chunk{
		histograms(t, true, 10, 20, 30),
		histograms(t, true, 20, 30, 40),
		floats(t, sample{20, math.Inf(1)}, sample{50, 1}),
	}, always)
	var kinds []chunkenc.ValueType
	var hints []histogram.CounterResetHint
	for k := m.Next(); k != chunkenc.ValNone; k = m.Next() {
		kinds = append(kinds, k)
		if k == chunkenc.ValHistogram {
			ts, h := m.AtHistogram(nil)
			require.Equal(t, tsdbutil.GenerateTestHistogram(ts).Count, h.Count)
			_, fh := m.AtFloatHistogram(nil)
			require.Equal(t, float64(h.Count), fh.Count)
			hints = append(hints, h.CounterResetHint)
		}
	}
	require.NoError(t, m.Err())
	h := chunkenc.ValHistogram
	require.Equal(t, []chunkenc.ValueType{h, h, h, h, chunkenc.ValFloat}, kinds)
	require.Equal(t, []histogram.CounterResetHint{
		histogram.UnknownCounterReset, histogram.NotCounterReset, histogram.NotCounterReset, histogram.NotCounterReset,
	}, hints, "the second chunk has both 30 and 40")
}

// A wrong hint hides a reset from rate(), and a missing hint hides a warning.
func TestAHintIsKeptOnlyIfOneChunkHasASampleAndItsPredecessor(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		var chunks []Chunk
		var all []int64
		pairs := map[[2]int64]bool{}
		for range rapid.IntRange(1, 5).Draw(rt, "chunks") {
			times := rapid.SliceOfNDistinct(rapid.Int64Range(0, 15), 1, 8, rapid.ID[int64]).Draw(rt, "times")
			slices.Sort(times)
			for i, ts := range times[1:] {
				pairs[[2]int64{times[i], ts}] = true
			}
			chunks, all = append(chunks, histograms(rt, true, times...)), append(all, times...)
		}
		slices.Sort(all)
		m := newMergedIterator(chunks, always)
		for m.Next() != chunkenc.ValNone && m.Seek(rapid.Int64Range(0, 15).Draw(rt, "to")) != chunkenc.ValNone {
			ts, h := m.AtFloatHistogram(nil)
			i := slices.Index(all, ts)
			require.Equal(rt, i > 0 && pairs[[2]int64{all[i-1], ts}], h.CounterResetHint == histogram.NotCounterReset, "at %d", ts)
		}
	})
}

func TestAHintIsDroppedAfterAValueThatLost(t *testing.T) {
	c := chunkenc.NewHistogramChunk()
	app, err := c.Appender()
	require.NoError(t, err)
	_, _, _, err = app.AppendHistogram(nil, 0, 1, tsdbutil.GenerateTestHistogram(9), false)
	require.NoError(t, err)
	m := newMergedIterator([]Chunk{histograms(t, true, 1, 2), {1, 1, chunkenc.EncHistogram, false, 0, c.Bytes()}}, always)
	m.Next()
	_, winner := m.AtFloatHistogram(nil)
	m.Next()
	_, next := m.AtFloatHistogram(nil)
	require.True(t, next.DetectReset(winner))
}

func TestDifferentHistogramsOfOneTimeHaveOneWinner(t *testing.T) {
	small, large := histograms(t, true, 1), histograms(t, true, 1)
	c := chunkenc.NewHistogramChunk()
	app, err := c.Appender()
	require.NoError(t, err)
	_, _, _, err = app.AppendHistogram(nil, 0, 1, tsdbutil.GenerateTestHistogram(9), false)
	require.NoError(t, err)
	large.Data = c.Bytes()
	for _, order := range [][]Chunk{{small, large}, {large, small}} {
		m := newMergedIterator(order, always)
		require.Equal(t, chunkenc.ValHistogram, m.Next())
		_, h := m.AtHistogram(nil)
		require.Equal(t, tsdbutil.GenerateTestHistogram(9).Count, h.Count)
		require.Equal(t, chunkenc.ValNone, m.Next())
	}
}

func TestABrokenChunkIsAnError(t *testing.T) {
	c := floats(t, sample{1, 1}, sample{2, 2}, sample{3, 3})
	c.Data = c.Data[:len(c.Data)-2]
	m := newMergedIterator([]Chunk{c}, always)
	for m.Next() != chunkenc.ValNone {
	}
	require.Error(t, m.Err())
}

// newMergedIterator returns an iterator that is reused after partially reading another series.
func newMergedIterator(chunks []Chunk, p Period) *mergedIterator {
	used := (&Series{Chunks: chunks[:min(1, len(chunks))], Period: always}).Iterator(nil)
	used.Next()
	return (&Series{Chunks: chunks, Period: p}).Iterator(used).(*mergedIterator)
}

// BenchmarkFloats reads a counter as the engine does for a range selector.
func BenchmarkFloats(b *testing.B) {
	series := Series{Period: Period{MaxTime: math.MaxInt64}}
	for first := int64(0); first < 12_000; first += 120 {
		c := chunkenc.NewXORChunk()
		app, _ := c.Appender()
		for i := first; i < first+120; i++ {
			app.Append(0, i*15_000, float64(i)*14.37)
		}
		series.Chunks = append(series.Chunks, Chunk{MinTime: first * 15_000, MaxTime: (first + 119) * 15_000, Encoding: c.Encoding(), Data: c.Bytes()})
	}
	buffer := storage.NewBuffer(300_000)
	for b.Loop() {
		buffer.Reset(series.Iterator(nil))
		for at := int64(0); buffer.Seek(at) != chunkenc.ValNone; {
			at += 300_000
		}
	}
}
