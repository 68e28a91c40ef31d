package wire

import (
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/stretchr/testify/require"
)

// groupedRequest returns a request with floats, histograms and exemplars. keep selects the items to
// include by their index in the batch.
func groupedRequest(t *testing.T, replica string, keep func(item int) bool) []byte {
	t.Helper()
	table, item := writev2.NewSymbolTable(), 0
	req := &writev2.Request{}
	each := func(f func(at int64)) {
		for at := range int64(3) {
			if item++; keep(item - 1) {
				f(1000 + at)
			}
		}
	}
	for _, name := range []string{"floats", "histograms", "more_floats"} {
		ts := writev2.TimeSeries{LabelsRefs: table.SymbolizeLabels(labels.NewBuilder(labels.FromStrings("__name__", name, "cluster", "eu", "zone", "z")).Set("replica", replica).Labels(), nil)}
		each(func(at int64) {
			if name == "histograms" {
				ts.Histograms = append(ts.Histograms, writev2.FromIntHistogram(0, at, &histogram.Histogram{Count: uint64(at), ZeroCount: uint64(at), Sum: float64(at)}))
			} else {
				ts.Samples = append(ts.Samples, writev2.Sample{Timestamp: at, Value: float64(at)})
			}
		})
		each(func(at int64) { ts.Exemplars = append(ts.Exemplars, writev2.Exemplar{Timestamp: at, Value: 1}) })
		if len(ts.Samples)+len(ts.Histograms)+len(ts.Exemplars) > 0 {
			req.Timeseries = append(req.Timeseries, ts)
		}
	}
	req.Symbols = table.Symbols()
	raw, err := req.Marshal()
	require.NoError(t, err)
	return raw
}

var byZoneAndCluster = &Grouping{ReplicaLabel: "replica", ClusterLabels: []string{"zone", "cluster"}, Accept: func(Sender) bool { return true }}

func TestABatchKeepsWhatARequestOfThoseSamplesWouldHave(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		keep := make([]bool, 18)
		for k := range keep {
			keep[k] = random.IntN(2) == 0
		}
		var got, want Batch
		require.NoError(t, WalkV2(groupedRequest(t, "a", func(int) bool { return true }), Limits{Grouping: byZoneAndCluster}, &got))
		require.Equal(t, []Sender{{Group: "z,eu", Name: "a"}}, got.Senders.List)
		got.Keep(keep)
		require.NoError(t, WalkV2(groupedRequest(t, "", func(item int) bool { return keep[item] }), Limits{}, &want))
		require.Equal(t, want.Frames, got.Frames)
		require.Equal(t, want.Series, got.Series)
		require.Equal(t, []int{want.Samples, want.Histograms, want.Exemplars}, []int{got.Samples, got.Histograms, got.Exemplars})
		require.Len(t, got.Senders.Of, len(got.Series))
	}
}

func TestAStartTimestampStaysWithItsSample(t *testing.T) {
	for first, want := range map[bool]int64{true: 5, false: 0} {
		req := writev2.Request{Symbols: []string{"", "__name__", "up"}, Timeseries: []writev2.TimeSeries{{
			LabelsRefs: []uint32{1, 2}, Samples: []writev2.Sample{{Timestamp: 10, StartTimestamp: 5}, {Timestamp: 20, StartTimestamp: 5}},
		}}}
		raw, err := req.Marshal()
		require.NoError(t, err)
		var b Batch
		require.NoError(t, WalkV2(raw, Limits{Starts: func(uint64, int64) bool { return true }}, &b))
		b.Keep([]bool{first, !first})
		r := NewReader(b.Frames)
		require.True(t, r.Next())
		require.Equal(t, want, r.Start())
		require.False(t, r.Next())
		require.NoError(t, r.Err())
	}
}

func TestTimesAndSumsAreReadOfEveryKind(t *testing.T) {
	var b, times Batch
	require.NoError(t, WalkV2(groupedRequest(t, "a", func(int) bool { return true }), Limits{}, &b))
	for _, s := range b.Series {
		times.AddTimes(&b, s, Asker{ID: 7}, false)
	}
	require.Len(t, times.Frames, TimesBytes(len(b.Series), b.Items()))
	r := NewReader(times.Frames)
	for _, s := range b.Series {
		require.True(t, r.Next())
		require.Equal(t, s.Hash, r.Hash())
		for want := range int64(3) {
			at, v, _ := r.Sample()
			require.Equal(t, 1000+want, at)
			require.EqualValues(t, 1, uint64(v*askerFlags)&1, "remnant for 0.9.0")
			require.Equal(t, Asker{ID: 7, Exemplar: b.Kind(s) == Exemplars}, AskerOf(v))
		}
	}

	raw, err := (&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{Labels: []prompb.Label{{Name: "__name__", Value: "h"}}, Histograms: []prompb.Histogram{
		prompb.FromIntHistogram(1, &histogram.Histogram{Count: 300, ZeroCount: 300, Sum: 2.5}), prompb.FromFloatHistogram(2, &histogram.FloatHistogram{Sum: 3.5}),
	}}}}).Marshal()
	require.NoError(t, err)
	b.Reset()
	require.NoError(t, WalkV1(raw, Limits{}, &b))
	r.Init(b.Frames)
	r.Next()
	for want := range int64(2) {
		at, sum := r.HistogramSum()
		require.Equal(t, want+1, at)
		require.InDelta(t, 2.5+float64(want), sum, 0)
	}
}

func TestASampleIsPostponedInItsFrame(t *testing.T) {
	var b Batch
	require.NoError(t, WalkV2(groupedRequest(t, "a", func(int) bool { return true }), Limits{}, &b))
	kinds := map[Kind]bool{}
	for r := NewReader(b.Frames); r.Next(); {
		if r.Kind() == Exemplars {
			continue
		}
		kinds[r.Kind()] = true
		for _, c := range [][2]int64{{0, 1000}, {1001, 1001}, {5000, 5000}} {
			r.Postpone(c[0])
			at, _ := r.Scrape()
			require.Equal(t, c[1], at)
		}
	}
	require.Equal(t, map[Kind]bool{Floats: true, Histograms: true}, kinds)
}
