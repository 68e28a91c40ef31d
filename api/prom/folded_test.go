package prom

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/temporality"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

func foldAll(c *Config) { c.FoldsAll = true }

func pick[T any](rnd *rand.Rand, all ...T) T { return all[rnd.IntN(len(all))] }

// hostileSamples returns two hours of samples with jitter, gaps, resets, stale markers and some of the given values.
func hostileSamples(rnd *rand.Rand, odd []float64) (all []sample) {
	interval := pick(rnd, 15*time.Second, time.Minute, 7*time.Minute)
	scale := pick(rnd, 0, 1, 0.1, 1e-9, 1e15, -3)
	end := pick(rnd, 0, 0, 40*time.Minute)
	total := 0.0
	for age := pick(rnd, 2*time.Hour, 30*time.Minute); age > end; age -= interval {
		total += float64(rnd.IntN(3)) * scale
		v := total
		switch n := rnd.IntN(200); {
		case n < 4:
			total = 0
		case n < 8:
			v = math.Float64frombits(value.StaleNaN)
		case n < 10:
			age -= 11 * time.Minute
			continue
		case n < 13 && len(odd) > 0:
			v = pick(rnd, odd...)
		}
		all = append(all, sample{ms(age) + pick[int64](rnd, 0, 0, 1, -1, 350), v})
	}
	return all
}

// randomFoldedQuery returns the path and form of a query that a fold may serve.
func randomFoldedQuery(rnd *rand.Rand) (path, form string) {
	expr := pick(rnd, "plain", "plain", "odd", `odd{job!="1"}`, `{job="2"}`)
	modifier := pick(rnd, "", "", "", " offset 7m", " offset -90s", fmt.Sprint(" @ ", base.Unix()-1000), " @ end() offset 1m")
	function := pick(rnd, strings.Fields("- - - rate rate rate increase irate delta idelta deriv sum_over_time avg_over_time min_over_time "+
		"max_over_time count_over_time last_over_time present_over_time stddev_over_time stdvar_over_time")...)
	if function == "-" {
		expr += modifier
	} else {
		expr = fmt.Sprintf("%s(%s[%s]%s)", function, expr, pick(rnd, "30s", "1m", "5m", "20m", "61001ms"), modifier)
	}
	isOrdered := true // over several steps, the engine passes the results of topk on in a random order
	for depth := pick(rnd, 0, 1, 1, 1, 1, 2); depth > 0 && isOrdered; depth-- {
		aggregation := pick(rnd, "sum", "sum", "avg", "count", "group", "min", "max", "topk", "bottomk")
		if strings.HasSuffix(aggregation, "k") {
			expr = pick(rnd, "1", "3", "2.9", "100") + ", " + expr
			isOrdered = false
		}
		grouping := pick(rnd, "", "by (job)", "by (zone, job)", "by (__name__)", "without (i)", "without ()", "by (none)")
		expr = fmt.Sprintf("%s %s (%s)", aggregation, grouping, expr)
	}
	expr = fmt.Sprintf(pick(rnd, "%s", "%s", "%s", "-%s", "%[1]s / %[1]s"), expr)
	if isOrdered && rnd.IntN(8) == 0 {
		expr = fmt.Sprintf("count(max_over_time((%s)[10m:3m]))", expr)
	}
	more := pick(rnd, "", "", "&lookback_delta=45s")
	if rnd.IntN(3) == 0 {
		return "query", instant(expr, "time", fmt.Sprint(base.Unix()-int64(rnd.IntN(3000)))) + more
	}
	step := pick(rnd, 29.5, 60, 300, 1800)
	return "query_range", fmt.Sprintf("query=%s&start=%d&end=%d&step=%g%s", url.QueryEscape(expr), ms(130*time.Minute)/1000, base.Unix(), step, more)
}

// The texts of the responses have every bit of a value but the payload of NaN, and the order of the series.
func TestFoldsEqualTheEngineInEveryBit(t *testing.T) {
	for seed := range uint64(testkit.Cases(10, 100)) {
		testkit.Bubble(t, func(t *testing.T) {
			t.Log("seed", seed)
			rnd := rand.New(rand.NewPCG(seed, 0))
			b := newTestCluster(t, 3, 3, foldAll)
			settings := state.DefaultSettings()
			settings.QueryCache = new(false)
			b.Apply(&clusterpb.PutSettings{Settings: settings})
			key := b.AddTenant("a")
			odd := []float64{math.NaN(), math.Inf(1), math.Inf(-1), math.Copysign(0, -1), math.MaxFloat64, -math.MaxFloat64, 5e-324, -5e-324}
			for i := range 60 {
				name, values := "plain", odd[:0]
				if i%3 == 0 {
					name, values = "odd", odd
				}
				ls := labels.FromStrings("__name__", name, "job", fmt.Sprint(i%4), "zone", fmt.Sprint(i%5), "i", fmt.Sprint(i/2))
				samples := hostileSamples(rnd, values)
				for k, m := range b.members { // the first replica has missed the older half
					m.write(key, ls, samples[max(1-k, 0)*len(samples)/2:]...)
				}
			}
			folds := 0.0
			const queries = 150
			for range queries {
				m := pick(rnd, b.members...)
				path, form := randomFoldedQuery(rnd)
				before := testutil.ToFloat64(m.api.metrics.folds)
				m.summarised(pick(rnd, m.api.Tenant("a"), m.api.AllTenants()), path, form)
				folds += min(testutil.ToFloat64(m.api.metrics.folds)-before, 1)
			}
			require.Greater(t, folds, queries/3.0)
		})
	}
}

// writeFoldable writes ten minutes of 40 counters with the given labels, and the label i.
func (b *testCluster) writeFoldable(key tsdb.Key, more ...string) {
	for i := range 40 {
		var samples []sample
		for age := 10; age >= 0; age-- {
			samples = append(samples, sample{ms(time.Duration(age) * time.Minute), float64(i * (10 - age))})
		}
		b.write(key, labels.FromStrings(append([]string{"i", fmt.Sprint(i)}, more...)...), samples...)
	}
}

// foldOutcome requires the engine's response for a graph, and returns "folded", the reason of its fallback, or "".
func (m *member) foldOutcome(expr string) string {
	m.cluster.t.Helper()
	m.api.metrics.foldFallbacks.Reset()
	folds := testutil.ToFloat64(m.api.metrics.folds)
	m.summarised(m.api.Tenant("a"), "query_range", graphOf(expr, 10*time.Second, 0))
	if testutil.ToFloat64(m.api.metrics.folds) > folds {
		return "folded"
	}
	for _, reason := range []string{"groups", "histograms", "labels", "values", "memory", "error"} {
		if testutil.ToFloat64(m.api.metrics.foldFallbacks.WithLabelValues(reason)) > 0 {
			return reason
		}
	}
	return ""
}

func TestWhichQueriesAreFolded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key, m := b.AddTenant("a"), b.members[0]
		for _, name := range []string{"m", "mixed", "infinite"} {
			b.writeFoldable(key, "__name__", name)
		}
		b.writeFoldable(key, "__name__", "typed", "__type__", "counter")
		b.writeFoldable(key, "__name__", "deltas")
		b.writeFoldable(key, "__name__", "deltas", temporality.Label, "delta")
		b.write(key, labels.FromStrings("__name__", "infinite"), sample{ms(0), math.Inf(1)})
		for _, member := range b.members {
			member.writeAny(key, labels.FromStrings("__name__", "mixed"), anySample{t: ms(0), h: tsdbutil.GenerateTestHistogram(1)})
		}
		for expr, want := range map[string]string{
			"sum(rate(m[5m]))":      "folded",
			"count(m)":              "folded",
			"bottomk(3, m)":         "folded",
			"topk(12, m)":           "groups",
			"sum(typed)":            "folded",
			"sum by (i) (m)":        "groups",
			"sum(mixed)":            "histograms",
			"sum(rate(typed[5m]))":  "labels",
			"avg(infinite)":         "values",
			`sum(m{i="1"})`:         "",
			"rate(m[5m])":           "",
			"stddev(m)":             "",
			"sum(rate(deltas[5m]))": "", // the engine's meter refuses it
		} {
			require.Equal(t, want, m.foldOutcome(expr), expr)
		}

		settings := state.DefaultSettings()
		settings.QueryFolding = new(false)
		b.Apply(&clusterpb.PutSettings{Settings: settings})
		require.Empty(t, m.foldOutcome("sum(m)"))
	})
}

func TestFoldsTakeOnlyIdleSlotsAndLeaveACoreToWrites(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1)
		key, m := b.AddTenant("a"), b.members[0]
		m.api.cfg.IsWriting = m.DB.IsWriting
		require.Equal(t, 3, m.api.idleCores(4))
		m.write(key, seriesM, sample{ms(0), 1})
		require.Equal(t, 2, m.api.idleCores(4))
		time.Sleep(time.Second)
		for range 3 {
			leave, err := m.api.gate.Start(t.Context(), "b")
			require.NoError(t, err)
			defer leave()
		}
		require.Equal(t, 1, m.api.idleCores(4))
		settings := state.DefaultSettings()
		settings.QueryConcurrency = new(int64(3))
		b.Apply(&clusterpb.PutSettings{Settings: settings})
		require.Zero(t, m.api.idleCores(4))
	})
}
