package merge

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// point is a float or histogram sample that implements chunks.Sample.
type point struct {
	t  int64
	f  float64
	h  *histogram.Histogram
	fh *histogram.FloatHistogram
}

func (p point) T() int64                      { return p.t }
func (p point) ST() int64                     { return 0 }
func (p point) F() float64                    { return p.f }
func (p point) H() *histogram.Histogram       { return p.h.Copy() }
func (p point) FH() *histogram.FloatHistogram { return p.fh.Copy() }
func (p point) Copy() chunks.Sample           { return p }

func (p point) Type() chunkenc.ValueType {
	switch {
	case p.h != nil:
		return chunkenc.ValHistogram
	case p.fh != nil:
		return chunkenc.ValFloatHistogram
	}
	return chunkenc.ValFloat
}

func (p point) String() string {
	switch {
	case p.h != nil && value.IsStaleNaN(p.h.Sum), value.IsStaleNaN(p.f), p.f == -42: // storage.ExpandSamples replaces NaN with -42
		return "stale"
	case p.h != nil:
		return "histogram " + p.h.String()
	case p.fh != nil:
		return "float histogram " + p.fh.String()
	}
	return fmt.Sprint(p.f)
}

// listSet is a series set whose series are made on demand.
type listSet struct {
	n, next int
	series  func(i int) storage.ChunkSeries
	at      storage.ChunkSeries
}

func (s *listSet) Next() bool {
	if s.next++; s.next <= s.n {
		s.at = s.series(s.next - 1)
	}
	return s.next <= s.n
}
func (s *listSet) At() storage.ChunkSeries           { return s.at }
func (s *listSet) Err() error                        { return nil }
func (s *listSet) Warnings() annotations.Annotations { return nil }

func encode(ls labels.Labels, points []point) storage.ChunkSeries {
	list := make([]chunks.Sample, len(points))
	for i, p := range points {
		list[i] = p
	}
	return storage.NewSeriesToChunkEncoder(storage.NewListSeries(ls, list))
}

// input returns a block with one series.
func input(node string, shipped bool, points ...point) Input {
	series := encode(labels.FromStrings("__name__", "m"), points)
	return Input{Node: node, Shipped: shipped, Samples: uint64(len(points)), Series: &listSet{n: 1, series: func(int) storage.ChunkSeries { return series }}}
}

func options() Options {
	return Options{Merge: dedup.MergeChunks, SegmentBytes: 64 << 10, Progress: func(int64) error { return nil }, Repeat: Repeat{math.MinInt64, math.MaxInt64, 1}}
}

// merged merges blocks with one series, and returns the output's values by timestamp.
func merged(t *testing.T, inputs ...Input) map[int64]string {
	t.Helper()
	return mergedWith(t, options(), inputs...)
}

func mergedWith(t *testing.T, o Options, inputs ...Input) map[int64]string {
	t.Helper()
	result, err := Write(t.Context(), filepath.Join(t.TempDir(), "block"), ulid.Make(), inputs, o)
	require.NoError(t, err)
	out := map[int64]string{}
	if result.Stats.NumSamples == 0 {
		return out
	}
	block, err := promtsdb.OpenBlock(nil, result.Dir, nil, nil)
	require.NoError(t, err)
	defer block.Close()
	q, err := promtsdb.NewBlockQuerier(block, block.MinTime(), block.MaxTime()-1)
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	require.True(t, set.Next())
	points, err := storage.ExpandSamples(set.At().Iterator(nil), func(_, t int64, f float64, h *histogram.Histogram, fh *histogram.FloatHistogram) chunks.Sample {
		return point{t, f, h, fh}
	})
	require.NoError(t, err)
	for _, p := range points {
		out[p.T()] = p.(point).String()
	}
	require.Len(t, out, int(result.Stats.NumSamples))
	return out
}

// Each replica has a random subset of a series whose type changes, with counter resets, buckets that
// come and go, and stale markers.
func TestTheOutputIsTheWholeSeriesUnlessAllOfItIsShipped(t *testing.T) {
	testkit.Long(t)
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 0))
		all, kind := make([]point, 400), 0
		for i := range all {
			if r.IntN(40) == 0 {
				kind = r.IntN(5)
			}
			p, n := point{t: int64(i-100) * 1000}, int64(i%70)
			switch {
			case r.IntN(50) == 0 && kind == 1:
				p.h = &histogram.Histogram{Sum: math.Float64frombits(value.StaleNaN)}
			case r.IntN(50) == 0:
				p.f = math.Float64frombits(value.StaleNaN)
			case kind == 1:
				p.h = tsdbutil.GenerateTestHistogram(n)
				p.h.PositiveSpans[1].Offset += int32(r.IntN(3))
			case kind == 2:
				p.fh = tsdbutil.GenerateTestGaugeFloatHistogram(r.Int64N(50))
				p.fh.NegativeSpans[0].Offset -= int32(r.IntN(3))
			case kind == 3:
				p.h = tsdbutil.GenerateTestCustomBucketsHistogram(n)
			default:
				p.f = r.Float64()
			}
			all[i] = p
		}
		var inputs []Input
		want, inBucket := map[int64]string{}, map[int64]bool{}
		for i := range 4 {
			from, to, every, shipped := r.IntN(400), r.IntN(400), 1+r.IntN(400), r.IntN(4) == 0
			var points []point
			for k, p := range all {
				if (k < from || k >= to) && (k+1)%every > 0 {
					points = append(points, p)
					if shipped {
						inBucket[p.t] = true
					}
					want[p.t] = p.String()
				}
			}
			inputs = append(inputs, input(fmt.Sprint(i), shipped, points...))
		}
		if len(want) == len(inBucket) {
			clear(want)
		}
		require.Equal(t, want, merged(t, inputs...), "seed %d", seed)
	}
}

func TestTwoValuesForOneTimeAreChosenAsInQueries(t *testing.T) {
	low, high := point{t: 1, f: 1}, point{t: 1, f: 2}
	for name, c := range map[string]struct {
		inputs []Input
		want   []string
	}{
		"the majority wins":                {[]Input{input("a", false, low), input("b", false, high), input("c", false, low)}, []string{"1"}},
		"the greatest late value wins":     {[]Input{input("a", false, low), input("b", false, low), input("a", false, high)}, []string{"2"}},
		"a refused value comes later":      {[]Input{input("a", true, low), input("b", true, low), input("c", false, high)}, nil},
		"a greater late value comes later": {[]Input{input("a", true, low), input("a", false, high)}, []string{"2"}},
		"a smaller late value comes later": {[]Input{input("a", true, high), input("a", false, low)}, nil},
		"the deciding vote comes later":    {[]Input{input("a", true, low), input("b", true, high), input("c", false, low)}, []string{"1"}},
	} {
		require.Equal(t, c.want, slices.Collect(maps.Values(merged(t, c.inputs...))), name)
	}
}

func TestATieIsNotMerged(t *testing.T) {
	low, high := point{t: 1, f: 1}, point{t: 1, f: 2}
	for _, shipped := range []bool{false, true} {
		inputs := []Input{input("a", false, low), input("a", false, low), input("b", shipped, high)} // two blocks of one node count once
		_, err := Write(t.Context(), filepath.Join(t.TempDir(), "block"), ulid.Make(), inputs, options())
		require.ErrorIs(t, err, ErrTie)
	}
}

// faulty is a merge that drops or changes the sample at time 2.
type faulty struct {
	chunkenc.Iterator
	drop bool
}

func (f faulty) Next() chunkenc.ValueType {
	if kind := f.Iterator.Next(); !f.drop || kind == chunkenc.ValNone || f.AtT() != 2 {
		return kind
	}
	return f.Iterator.Next()
}

func (f faulty) At() (int64, float64) {
	t, v := f.Iterator.At()
	if t == 2 {
		v++
	}
	return t, v
}

func TestAFaultOfTheMergeFailsTheVerification(t *testing.T) {
	for _, drop := range []bool{true, false} {
		o := options()
		o.Merge = func(all []chunks.Meta) chunkenc.Iterator { return faulty{dedup.MergeChunks(all), drop} }
		inputs := []Input{input("a", false, point{t: 1}, point{t: 3}), input("b", false, point{t: 2})}
		_, err := Write(t.Context(), filepath.Join(t.TempDir(), "block"), ulid.Make(), inputs, o)
		require.ErrorIs(t, err, errMismatch)
	}
}

func TestABlockWithOtherChunksThanWereWrittenFailsTheVerification(t *testing.T) {
	var results [2]Result
	for i := range results {
		var err error
		results[i], err = Write(t.Context(), filepath.Join(t.TempDir(), "block"), ulid.Make(), []Input{input("a", false, point{f: float64(i)})}, options())
		require.NoError(t, err)
	}
	require.NoError(t, os.Rename(filepath.Join(results[1].Dir, "chunks", "000001"), filepath.Join(results[0].Dir, "chunks", "000001")))
	require.ErrorIs(t, results[0].readBack(t.Context(), options().SegmentBytes), errMismatch)
}

func TestAFetchedBlockDoesNotDecideATie(t *testing.T) {
	inputs := []Input{input("n1", false, point{t: 1, f: 5}), input("n2", false, point{t: 1, f: 9}), input("n3", false, point{t: 1, f: 9})}
	inputs[2].Fetched = true
	_, err := Write(t.Context(), filepath.Join(t.TempDir(), "block"), ulid.Make(), inputs, options())
	require.ErrorIs(t, err, ErrTie)
	require.ErrorContains(t, err, `{__name__="m"}`)
}
