package prom

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/model"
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

func foldOnMembers(c *Config) { c.FoldsAll, c.FoldsOnMembers = true, true }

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

// randomFoldedQuery returns the path and form of a query that a fold may serve, and its aggregation if that depends on
// the order of the series.
func randomFoldedQuery(rnd *rand.Rand) (path, form, open string) {
	expr := pick(rnd, "plain", "plain", "odd", `odd{job!="1"}`, `{job="2"}`)
	modifier := pick(rnd, "", "", "", " offset 7m", " offset -90s", fmt.Sprint(" @ ", base.Unix()-1000), " @ end() offset 1m")
	function := pick(rnd, strings.Fields("- - - rate rate rate increase irate delta idelta deriv sum_over_time avg_over_time min_over_time "+
		"max_over_time count_over_time last_over_time present_over_time stddev_over_time stdvar_over_time")...)
	if function == "-" {
		expr += modifier
	} else {
		expr = fmt.Sprintf("%s(%s[%s]%s)", function, expr, pick(rnd, "30s", "1m", "5m", "20m", "61001ms"), modifier)
	}
	for depth := pick(rnd, 0, 1, 1, 1, 1, 2); depth > 0 && open == ""; depth-- {
		aggregation := pick(rnd, "sum", "sum", "avg", "count", "group", "min", "max", "topk", "bottomk")
		if strings.HasSuffix(aggregation, "k") {
			expr = pick(rnd, "1", "3", "2.9", "100") + ", " + expr
		}
		if aggregation == "avg" || strings.HasSuffix(aggregation, "k") {
			open = aggregation
		}
		grouping := pick(rnd, "", "by (job)", "by (zone, job)", "by (__name__)", "without (i)", "without ()", "by (none)")
		expr = fmt.Sprintf("%s %s (%s)", aggregation, grouping, expr)
	}
	if open == "" && rnd.IntN(4) == 0 {
		expr = fmt.Sprintf(pick(rnd, "sum_over_time((%s)[10m:3m])", "last_over_time((%s)[7m:] offset 100s)", "max_over_time((%s)[30m:47s] @ end())",
			"count(min_over_time(max_over_time((%s)[4m:2m])[9m:170s] offset -1m))"), expr)
	}
	if open == "" {
		expr = fmt.Sprintf(pick(rnd, "%s", "%s", "%s", "-%s", "%[1]s / %[1]s"), expr)
	}
	more := pick(rnd, "", "", "&lookback_delta=45s")
	if rnd.IntN(3) == 0 {
		return "query", instant(expr, "time", fmt.Sprint(base.Unix()-int64(rnd.IntN(3000)))) + more, open
	}
	step := pick(rnd, 29.5, 60, 300, 1800)
	return "query_range", fmt.Sprintf("query=%s&start=%d&end=%d&step=%g%s", url.QueryEscape(expr), ms(130*time.Minute)/1000, base.Unix(), step, more), open
}

// pointsOf returns the values of a response in ascending order, by their time and, if isLabelled is set, their labels.
func pointsOf(t *testing.T, r reply, isLabelled bool) map[string][]float64 {
	var data struct {
		Result []struct {
			Metric model.Metric
			Value  *model.SamplePair
			Values []model.SamplePair
		}
	}
	require.NoError(t, json.Unmarshal(r.Data, &data))
	all := map[string][]float64{}
	for i, s := range data.Result {
		if s.Value != nil {
			s.Values = append(s.Values, *s.Value)
		}
		for _, p := range s.Values {
			key := p.Timestamp.String()
			if isLabelled {
				key += fmt.Sprint(" ", i, s.Metric)
			}
			all[key] = append(all[key], float64(p.Value))
			slices.Sort(all[key])
		}
	}
	return all
}

// requireNearlyEqual lets averages differ by two units in the last place, and rankings by the choice among equal values.
func requireNearlyEqual(t *testing.T, want, got reply, aggregation, form string) {
	if want.Error == "" {
		isClose := func(a, b float64) bool {
			units := int64(math.Float64bits(a) - math.Float64bits(b))
			return cmp.Compare(a, b) == 0 || aggregation == "avg" && max(units, -units) <= 2
		}
		wanted, found := pointsOf(t, want, aggregation == "avg"), pointsOf(t, got, aggregation == "avg")
		require.Len(t, found, len(wanted), form)
		for key, values := range wanted {
			require.True(t, slices.EqualFunc(values, found[key], isClose), "%s at %s: %v instead of %v", form, key, found[key], values)
		}
	}
	want.Data, got.Data = nil, nil
	slices.Sort(want.Infos)
	slices.Sort(got.Infos)
	require.Equal(t, want, got, form)
}

// requireFolded compares a query with the engine's response, and with the response of another member.
func (m *member) requireFolded(t *testing.T, other *member, isOfAllTenants bool, path, form, open string) {
	handler := func(m *member) http.Handler {
		if isOfAllTenants {
			return m.api.AllTenants()
		}
		return m.api.Tenant("a")
	}
	if open == "" {
		m.summarised(handler(m), path, form)
		return
	}
	got := ask(t, handler(m), path, form)
	requireNearlyEqual(t, ask(t, handler(m), path, form+"&stats=true"), got, open, form)
	require.Equal(t, string(got.Data), string(ask(t, handler(other), path, form).Data), form)
}

// The texts of the responses have every bit of a value but the payload of NaN, and the order of the series.
func TestFoldsEqualTheEngineInEveryBit(t *testing.T) {
	for seed := range uint64(testkit.Cases(10, 100)) {
		testkit.Bubble(t, func(t *testing.T) {
			t.Log("seed", seed)
			rnd := rand.New(rand.NewPCG(seed, 0))
			b := newTestCluster(t, pick(rnd, 3, 3, 5), 3, func(c *Config) { c.FoldsAll, c.FoldsOnMembers = true, c.Self != "n1" })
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
				for k, m := range b.replicas(key, ls) {
					m.write(key, ls, samples[min(max(i%7-5-k, 0), 1)*len(samples)/2:]...) // a replica may have missed the older half
				}
			}
			folds, memberFolds := 0.0, 0.0
			const queries = 150
			for range queries {
				m := pick(rnd, b.members...)
				path, form, open := randomFoldedQuery(rnd)
				before := testutil.ToFloat64(m.api.metrics.folds)
				m.requireFolded(t, pick(rnd, b.members...), rnd.IntN(4) == 0, path, form, open)
				folds += min(testutil.ToFloat64(m.api.metrics.folds)-before, 1)
			}
			for _, m := range b.members {
				memberFolds += testutil.ToFloat64(m.api.metrics.memberFolds)
			}
			require.Greater(t, folds, queries/3.0)
			require.Greater(t, memberFolds, queries/6.0)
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
		for _, name := range []string{"m", "mixed", "huge"} {
			b.writeFoldable(key, "__name__", name)
		}
		b.writeFoldable(key, "__name__", "typed", "__type__", "counter")
		b.writeFoldable(key, "__name__", "deltas")
		b.writeFoldable(key, "__name__", "deltas", temporality.Label, "delta")
		b.write(key, labels.FromStrings("__name__", "huge"), sample{ms(0), math.MaxFloat64})
		for _, member := range b.members {
			member.writeAny(key, labels.FromStrings("__name__", "mixed"), anySample{t: ms(0), h: tsdbutil.GenerateTestHistogram(1)})
		}
		for expr, want := range map[string]string{
			"sum(rate(m[5m]))":                        "folded",
			"max_over_time(sum(rate(m[5m]))[5m:10s])": "folded",
			"count(m)":              "folded",
			"bottomk(3, m)":         "folded",
			"sum(typed)":            "folded",
			"sum by (i) (m)":        "groups",
			"sum(mixed)":            "histograms",
			"sum(rate(typed[5m]))":  "labels",
			"sum(huge)":             "values",
			`sum(m{i="1"})`:         "groups",
			`sum(m{i="none"})`:      "",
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
