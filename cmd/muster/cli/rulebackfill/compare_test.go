package rulebackfill

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"
)

const byJob = `{record: 'r:a', expr: 'sum by (job) (m)'}`

// shifts are the distances of stored results from the group's timestamps, as after an import of Prometheus' results.
var shifts = []int64{0, 7_000, -21_000}

func TestMissingSeriesAreAddedBesideStoredResults(t *testing.T) {
	for _, shift := range shifts {
		n := newTenant(t, group(byJob))
		n.live(t0-minute, t0+2*hour+minute, shift, series(`m{job="eu"}`, t0-hour, t0+3*hour, rising))
		n.requireSettled()
		n.write(series(`m{job="us"}`, t0-hour, t0+hour, func(float64) float64 { return 7 }))
		got := n.backfill()[0]
		require.Zero(t, got.Different)
		require.Zero(t, got.Conflicts)
		added := n.samples(`r:a{job="us"}`, 0, math.MaxInt64)
		require.InDelta(t, 65, got.Filled, 1)
		require.Len(t, added, got.Filled+1)
		for i, s := range added[:got.Filled] {
			require.Equal(t, promql.Sample{Metric: s.Metric, T: n.timeAt(int64(i)), F: 7}, s)
		}
		require.True(t, isStale(added[got.Filled]))
		n.requireSettled()
	}
}

func TestNoSeriesIsAddedBesideResultsWithOtherLabels(t *testing.T) {
	const other = `{record: 'r:a', expr: 'sum by (job) (other)'}, `
	for name, c := range map[string]struct{ before, after, selector string }{
		"another by":              {group(`{record: 'r:a', expr: 'sum(m)'}`), group(byJob), `{__name__="r:a"}`},
		"a new fixed label":       {group(byJob), group(`{record: 'r:a', expr: 'sum by (job) (m)', labels: {env: x}}`), `{__name__="r:a",env=""}`},
		"another fixed value":     {group(`{record: 'r:a', expr: m, labels: {env: w}}`), group(`{record: 'r:a', expr: m, labels: {env: x}}`), `{__name__="r:a",env="w"}`},
		"beside a rule of a name": {group(other + `{record: 'r:a', expr: 'sum(m)'}`), group(other + byJob), `{__name__="r:a"}`},
		"and a shorter interval":  {strings.Replace(group(`{record: 'r:a', expr: 'sum(m)'}`), "1m", "3m", 1), group(byJob), `{__name__="r:a"}`},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTenant(t, c.before)
			n.live(t0+30*minute, t0+90*minute, 0, always(`m{job="a"}`, 1), always(`other{job="o"}`, 1))
			stored := n.samples("r:a", 0, math.MaxInt64)
			first, last := stored[0].T, stored[len(stored)-1].T
			n.file = c.after
			for range 2 {
				outcomes := n.backfill()
				got := outcomes[len(outcomes)-1]
				require.Equal(t, stored, slices.DeleteFunc(n.samples("r:a", first, last), isStale))
				require.Equal(t, []int64{first, last, (last-first)/minute + 1}, []int64{got.Conflicts.StartMs, got.Conflicts.EndMs, got.Conflicts.Count})
				require.Zero(t, got.Outdated)
				require.Equal(t, c.selector, got.ReplacementOf(got.Conflicts).Selector)
			}
			require.NotEmpty(t, n.samples("r:a", t0, first-1), "the other times are filled")
			require.True(t, slices.ContainsFunc(n.samples("r:a", first, first), isStale), "the new series ends where the old one begins")
			require.True(t, slices.ContainsFunc(n.samples("r:a", last, last+minute), isStale), "the old series ends where the new one begins")
		})
	}
}

func TestAnotherValueInAFixedLabelIsAnotherRuleOfTheName(t *testing.T) {
	slo := func(id string) string { return `{record: 'r:a', expr: m, labels: {slo: ` + id + `}}` }
	n := newTenant(t, group(slo("kept")+", "+slo("removed")))
	n.live(t0, t0+2*hour, 0, always("m", 1))
	n.file = group(slo("kept") + ", " + slo("added"))
	require.Equal(t, 120, n.backfill()[1].Filled)
	n.requireSettled()
}

// lateInputs records r:a for two hours, and then delivers a second input for some inclusive ranges of minutes.
func lateInputs(t *testing.T, shift int64, jobs int, ranges ...[2]int64) *tenant {
	n := newTenant(t, group(`{record: 'r:a', expr: 'sum by (job) (last_over_time(m[20s]))'}`))
	var inputs []promql.Vector
	for job := range jobs {
		inputs = append(inputs, series(fmt.Sprintf(`m{job="%d"}`, job), t0-minute, t0+2*hour+minute, rising))
	}
	n.live(t0-minute, t0+2*hour+minute, shift, inputs...)
	for i, r := range ranges {
		n.write(series(fmt.Sprintf(`m{job="%d",late="yes"}`, i%jobs), n.timeAt(r[0])+shift, n.timeAt(r[1])+shift+1, rising))
	}
	return n
}

func TestOutdatedValuesAreToldFromLateSamples(t *testing.T) {
	every := func(step int64) (all [][2]int64) {
		for at := int64(0); at < 120; at += step {
			all = append(all, [2]int64{at, at})
		}
		return all
	}
	for name, c := range map[string]struct {
		jobs                int
		late                [][2]int64
		different, outdated int64
		during              [2]int64
	}{
		"single late samples":             {jobs: 1, late: [][2]int64{{5, 5}, {60, 60}, {119, 119}}, different: 3},
		"a sender that was late once":     {jobs: 1, late: [][2]int64{{50, 57}}, different: 8},
		"one of many series at each time": {jobs: 20, late: every(1), different: 120},
		"a range":                         {1, [][2]int64{{50, 79}}, 30, 30, [2]int64{50, 79}},
		"a range beside late samples":     {1, [][2]int64{{3, 3}, {50, 79}, {110, 111}}, 33, 30, [2]int64{50, 79}},
		"a range in one of many series":   {20, [][2]int64{{100, 119}}, 20, 20, [2]int64{100, 119}},
		"every third value":               {1, every(3), 40, 40, [2]int64{0, 117}},
	} {
		t.Run(name, func(t *testing.T) {
			for _, shift := range shifts {
				n := lateInputs(t, shift, c.jobs, c.late...)
				got := n.backfill()[0]
				require.Zero(t, got.Samples)
				require.Equal(t, c.different, got.Different.Count)
				require.Equal(t, c.outdated, got.Outdated.Count)
				if c.outdated > 0 {
					require.Equal(t, [2]int64{n.timeAt(c.during[0]), n.timeAt(c.during[1])}, [2]int64{got.Outdated.StartMs, got.Outdated.EndMs})
				}
			}
		})
	}
}

func TestAShortRangeOfMostlyDifferentValuesIsOutdated(t *testing.T) {
	n := lateInputs(t, 0, 1, [2]int64{0, 3})
	n.options.EndMs = t0 + 5*minute - 1
	require.EqualValues(t, 4, n.backfill()[0].Outdated.Count)
}

func TestAChangedExpressionOutdatesItsResults(t *testing.T) {
	for name, c := range map[string]struct {
		before, after string
		outdated      int64
	}{
		"a factor":                      {"m", "m * 1.000001", 120},
		"rounding":                      {"m", "m / 10 * 3 / 0.3 * (0.1 + 0.2) / 0.3", 0},
		"rounding near zero":            {"m * 0", "m * 0 + 0.1 + 0.2 - 0.3", 0},
		"rounding in histograms":        {"h", "h * (0.1 + 0.2) / 0.3", 0},
		"a filter that removes results": {"m", "m < 0", 120},
		"a number for NaN":              {"m * NaN", "m", 120},
		"a number for infinity":         {"m / 0", "m", 120},
		"other buckets":                 {"h", "h2", 120},
		"a float for a histogram":       {"h", "histogram_count(h) * 0", 120},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTenant(t, group(`{record: 'r:a', expr: '`+c.before+`'}`))
			n.live(t0, t0+2*hour, 0, series("m", t0-hour, t0+3*hour, rising), histograms("h", 1), histograms("h2", 2))
			n.file = group(`{record: 'r:a', expr: '` + c.after + `'}`)
			got := n.backfill()[0]
			require.Equal(t, []int64{c.outdated, c.outdated, 0}, []int64{got.Different.Count, got.Outdated.Count, got.Samples})
		})
	}
}

func TestTotalsAreOutdatedByEarlierResultsOfTheirParent(t *testing.T) {
	n := newTenant(t, group(`{record: 'r:a', expr: m}, {record: 'r:total', expr: 'sum_over_time(r:a[1d])'}`))
	n.write(always("m", 1))
	n.options.StartMs = t0 + 90*minute
	n.backfill()
	n.requireSettled()
	n.options.StartMs = t0
	got := n.backfill()
	require.Zero(t, got[0].Different)
	require.Equal(t, Finding{30, n.timeAt(90), n.timeAt(119), labels.FromStrings(model.MetricNameLabel, "r:total")}, got[1].Outdated)
}

func TestResultsWithoutInputsAreNotOutdated(t *testing.T) {
	for _, expr := range []string{"sum(m)", "sum(rate(m[5m])) or vector(0)"} {
		n := newTenant(t, group(`{record: 'r:a', expr: '`+expr+`'}`))
		n.write(always("r:a", 5))
		n.requireSettled()
		require.Equal(t, 120, n.backfill()[0].Unchecked)
	}
}

func TestTheReplacementRemovesOnlyTheOutdatedResults(t *testing.T) {
	for _, shift := range shifts {
		n := lateInputs(t, shift, 1, [2]int64{50, 79})
		got := n.backfill()[0]
		replaced := got.ReplacementOf(got.Outdated)
		require.Len(t, n.samples(replaced.Selector, replaced.Start.UnixMilli(), replaced.End.UnixMilli()), 30)
		require.Len(t, n.samples(replaced.Selector, replaced.Start.UnixMilli(), n.timeAt(50)+shift), 1)
	}
}

// everyMinutes returns a constant series with a longer interval than the group's, which covers the default range.
func everyMinutes(text string, minutes int64, v float64) promql.Vector {
	return slices.DeleteFunc(always(text, v), func(s promql.Sample) bool { return (s.T-t0)%(minutes*minute) != 0 })
}

func TestNothingIsWrittenBetweenSparseResultsWithoutInputs(t *testing.T) {
	for _, expr := range []string{"sum(m)", "sum(m) or vector(0)"} {
		n := newTenant(t, group(`{record: 'r:a', expr: '`+expr+`'}`))
		n.write(everyMinutes("r:a", 3, 5))
		n.options.EndMs = t0 + 2*hour - 2*minute - 1
		require.Zero(t, n.backfill()[0].Samples, expr)
	}
}

func TestAShortGapIsFilledIfTheExpressionNeedsNoInput(t *testing.T) {
	n := newTenant(t, group(`{record: 'r:a', expr: 'absent(m)'}`))
	n.write(everyMinutes("r:a", 3, 1))
	require.Equal(t, 80, n.backfill()[0].Filled)
}

func TestAnOutdatedRangeIsFoundInResultsAtALongerInterval(t *testing.T) {
	n := newTenant(t, group(`{record: 'r:a', expr: m}`))
	for job := range 10 {
		n.write(always(fmt.Sprintf(`m{job="%d"}`, job), 1))
		stored := everyMinutes(fmt.Sprintf(`r:a{job="%d"}`, job), 5, 1)
		for i, s := range stored {
			if job == 0 && s.T >= t0+30*minute && s.T < t0+90*minute {
				stored[i].F = 2
			}
		}
		n.write(stored)
	}
	require.EqualValues(t, 12, n.backfill()[0].Outdated.Count)
}

func TestALongBackfillFindsTheOutdatedRangeOfAShortOne(t *testing.T) {
	n := newTenant(t, strings.Replace(group(`{record: 'r:a', expr: m}`), "1m", "10m", 1))
	first := n.timeAt(0)
	for i := range int64(20 * 144) {
		at := first + i*10*minute
		stored := 1.0
		if i/144 == 8 && i%3 != 0 { // two of three values of one day
			stored = 2
		}
		n.write(series("m", at, at+1, func(float64) float64 { return 1 }), series("r:a", at, at+1, func(float64) float64 { return stored }))
	}
	n.options.NowMs = t0 + 30*day
	for _, days := range [][2]int64{{8, 9}, {0, 9}, {0, 20}} {
		n.options.StartMs = first + days[0]*day
		n.options.EndMs = first + days[1]*day - 1
		require.EqualValues(t, 96, n.backfill()[0].Outdated.Count, "days %v", days)
	}
}

func TestASendersSeriesOfTheSameNameAreNotOutdatedResults(t *testing.T) {
	n := newTenant(t, group(`{record: 'r:a', expr: m, labels: {source: rule}}`))
	n.live(t0, t0+2*hour, 0, always("m", 1), always(`r:a{job="scraped"}`, 7))
	n.requireSettled()
}

func TestSumsDoNotDoubleWhereResultsWithOtherLabelsAndTimestampsBeginOrEnd(t *testing.T) {
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, Parser: expressions})
	for _, shift := range shifts {
		n := newTenant(t, group(`{record: 'r:a', expr: 'sum(m)'}`))
		n.live(t0+30*minute, t0+90*minute, shift, always(`m{job="a"}`, 1))
		last := n.lastResult("r:a")
		n.write(series("r:a", last+minute, last+minute+1, func(float64) float64 { return stale }))
		n.file = group(byJob)
		first := n.backfill()[0].Conflicts
		require.Equal(t, first, n.backfill()[0].Conflicts)
		query, err := engine.NewRangeQuery(t.Context(), n.db, nil, "sum(r:a) != 1", time.UnixMilli(t0), time.UnixMilli(t0+2*hour), time.Second)
		require.NoError(t, err)
		doubled, err := query.Exec(t.Context()).Matrix()
		require.NoError(t, err)
		require.Empty(t, doubled, "shift %d", shift)
		query.Close()
	}
}
