package prom

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/url"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// anySample is a float, an integer histogram or a float histogram.
type anySample struct {
	sample
	h  *histogram.Histogram
	fh *histogram.FloatHistogram
}

func (m *member) writeAny(key tsdb.Key, ls labels.Labels, s anySample) {
	m.Write(key, apitest.Series{Labels: ls, Samples: []apitest.Sample{{T: s.t, V: s.v, H: s.h, FH: s.fh}}})
}

// histogramOf returns a histogram with these counts in consecutive buckets.
func histogramOf(counts []int64) *histogram.Histogram {
	h := &histogram.Histogram{PositiveSpans: []histogram.Span{{Length: uint32(len(counts))}}}
	var before int64
	for _, n := range counts {
		h.PositiveBuckets, before = append(h.PositiveBuckets, n-before), n
		h.Count, h.Sum = h.Count+uint64(n), h.Sum+float64(n)
	}
	return h
}

// randomSeries returns n samples that end at the tests' evaluation time, with counter resets, new
// buckets, stale markers and changes of type.
func randomSeries(rnd *rand.Rand, n int) (all []anySample) {
	counts, kind, gauge := []int64{1}, rnd.IntN(3), rnd.IntN(4) == 0
	for i := range n {
		switch rnd.IntN(25) {
		case 0:
			counts = []int64{1}
		case 1, 2:
			counts = append(counts, 1)
		case 3:
			kind = rnd.IntN(3)
		}
		counts[rnd.IntN(len(counts))] += rnd.Int64N(9)
		s, h := anySample{sample: sample{t: ms(time.Duration(n-i) * 15 * time.Second)}}, histogramOf(counts)
		if gauge {
			h.CounterResetHint = histogram.GaugeType
		}
		switch {
		case rnd.IntN(30) == 0:
			s.v = math.Float64frombits(value.StaleNaN)
		case kind == 0:
			s.v = h.Sum
		case kind == 1:
			s.h = h
		default:
			s.fh = h.ToFloat(nil)
		}
		all = append(all, s)
	}
	return all
}

// Each replica holds a random subset of the samples. Prometheus' own TSDB holds all of them.
func TestReplicasAnswerLikeOneTSDBWithAllSamples(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key := b.AddTenant("a")
		union, err := promtsdb.Open(t.TempDir(), nil, nil, promtsdb.DefaultOptions(), nil)
		require.NoError(t, err)
		defer union.Close()
		const seeds, length = 24, 40
		for seed := range seeds {
			ls := labels.FromStrings("__name__", "m", "seed", fmt.Sprint(seed))
			rnd := rand.New(rand.NewPCG(xxhash.Sum64String(ls.String()), 0))
			missing := []float64{0.03, 0.3, 0.9}[seed%3]
			for _, s := range randomSeries(rnd, length) {
				sure := rnd.IntN(len(b.members))
				for i, m := range b.members {
					if i == sure || rnd.Float64() > missing {
						m.writeAny(key, ls, s)
					}
				}
				app := union.Appender(t.Context())
				if s.h == nil && s.fh == nil {
					_, err = app.Append(0, ls, s.t, s.v)
				} else {
					_, err = app.AppendHistogram(0, ls, s.t, s.h, s.fh)
				}
				require.NoError(t, err)
				require.NoError(t, app.Commit())
			}
		}
		engine := promql.NewEngine(promql.EngineOpts{MaxSamples: math.MaxInt32, Timeout: time.Hour})
		compare := func(q promql.Query, path string, form url.Values) {
			defer q.Close()
			res := q.Exec(t.Context())
			require.NoError(t, res.Err)
			want, err := json.Marshal(res.Value)
			require.NoError(t, err)
			for _, m := range b.members {
				got := ask(t, m.api.Tenant("a"), path, form.Encode())
				require.True(t, got.complete, got.Error)
				var have struct{ Result []any }
				var wanted []any
				require.NoError(t, json.Unmarshal(got.Data, &have))
				require.NoError(t, json.Unmarshal(want, &wanted))
				require.Equal(t, bySeries(wanted), bySeries(have.Result), "%s of %s: %v", path, m.Name, form)
			}
		}
		start := base.Add(-length * 15 * time.Second)
		for _, expr := range []string{
			"m", "m[10m]", "rate(m[1m])", "irate(m[1m])", "resets(m[2m])", "sum_over_time(m[1m])", "timestamp(m)",
			"histogram_quantile(0.9, m)", "histogram_count(increase(m[2m]))", "last_over_time(m[1m:20s])", "m - m offset 30s",
		} {
			for at := start; !at.After(base); at = at.Add(100 * time.Second) {
				q, err := engine.NewInstantQuery(t.Context(), union, nil, expr, at)
				require.NoError(t, err)
				compare(q, "query", url.Values{"query": {expr}, "time": {fmt.Sprint(at.Unix())}})
			}
			for _, step := range []time.Duration{15 * time.Second, 70 * time.Second} {
				if expr == "m[10m]" {
					break
				}
				q, err := engine.NewRangeQuery(t.Context(), union, nil, expr, start, base, step)
				require.NoError(t, err)
				compare(q, "query_range", url.Values{
					"query": {expr}, "start": {fmt.Sprint(start.Unix())}, "end": {fmt.Sprint(base.Unix())}, "step": {step.String()},
				})
			}
		}
	})
}

// Even in a single TSDB, changes() on histograms depends on chunk boundaries, so it is tested here
// instead of being compared with Prometheus.
func TestEqualHistogramsOfDifferentReplicasAreNoChange(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 2, 2)
		key, ls := b.AddTenant("a"), labels.FromStrings("__name__", "m")
		for i, counts := range [][]int64{{1}, {1}, {1}, {1, 1}} {
			b.members[i%2].writeAny(key, ls, anySample{sample: sample{t: ms(time.Duration(4-i) * time.Second)}, h: histogramOf(counts)})
		}
		require.Contains(t, b.members[0].query("a", "changes(m[1m])").requireComplete(t), `"1"]`)
	})
}

// bySeries indexes a decoded result by its labels, because a vector has no order.
func bySeries(result []any) map[string]any {
	out := map[string]any{}
	for _, s := range result {
		out[fmt.Sprint(s.(map[string]any)["metric"])] = s
	}
	return out
}
