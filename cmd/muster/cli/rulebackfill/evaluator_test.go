package rulebackfill

import (
	"context"
	"fmt"
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"
)

// histograms returns a series whose histograms gain buckets.
func histograms(text string, factor float64) promql.Vector {
	all := series(text, t0-hour, t0+3*hour, rising)
	for i, s := range all {
		h := &histogram.FloatHistogram{Schema: 1, Sum: s.F}
		for range i/100 + 1 {
			h.PositiveBuckets = append(h.PositiveBuckets, s.F)
			h.Count += s.F
		}
		h.PositiveBuckets[0] += factor
		h.PositiveBuckets = append(h.PositiveBuckets, 10-factor)
		h.Count += 10
		h.PositiveSpans = []histogram.Span{{Length: uint32(len(h.PositiveBuckets))}}
		all[i].H = h
	}
	return all
}

func variedInputs() []promql.Vector {
	inputs := []promql.Vector{
		series(`m{job="a"}`, t0-hour, t0+3*hour, rising),
		series(`m{job="b"}`, t0+10*minute, t0+40*minute, rising),
		series(`m{job="b"}`, t0+40*minute, t0+40*minute+1, func(float64) float64 { return stale }),
		series(`m{job="b"}`, t0+70*minute, t0+80*minute, rising),
		always(`odd{is="nan"}`, math.NaN()), always(`odd{is="inf"}`, math.Inf(1)), histograms("h", 1),
		always(`scraped{job="a",instance="i"}`, 1), always(`target_info{job="a",instance="i",zone="z"}`, 1),
	}
	for i := range 12 {
		inputs = append(inputs, always(fmt.Sprintf(`tie{n="%d"}`, i), 1))
	}
	return inputs
}

func TestResultsEqualThoseOfALiveRuleManager(t *testing.T) {
	twoGroups := func(parentOffset, childOffset string) string {
		return fmt.Sprintf(`groups: [{name: child, interval: 1m, query_offset: %s, rules: [{record: 'r:b', expr: 'r:a * 2'}]},
  {name: parent, interval: 30s, query_offset: %s, rules: [{record: 'r:a', expr: m}]}]`, childOffset, parentOffset)
	}
	for name, file := range map[string]string{
		"a chain":                        group(`{record: 'r:a', expr: m}, {record: 'r:b', expr: 'sum(sum_over_time(r:a[10m]))'}`),
		"a later rule of the group":      group(`{record: 'r:b', expr: 'r:a * 2'}, {record: 'r:c', expr: 'sum_over_time(r:a[5m])'}, {record: 'r:a', expr: m}`),
		"a later rule with an offset":    group(`{record: 'r:b', expr: 'r:a offset 1m'}, {record: 'r:a', expr: m}`),
		"another group":                  twoGroups("30s", "30s"),
		"a group with a longer offset":   twoGroups("3m", "10s"),
		"a group with a shorter offset":  twoGroups("0s", "2m"),
		"step() and range()":             group(`{record: 'r:a', expr: 'count_over_time(m[1m + step()])'}, {record: 'r:b', expr: 'count_over_time(m[1m + range()])'}, {record: 'r:c', expr: 'vector(step())'}`),
		"@ modifiers":                    group(fmt.Sprintf(`{record: 'r:a', expr: 'm @ start()'}, {record: 'r:b', expr: 'm - m @ %d'}`, t0/1000-60)),
		"a negative offset":              group(`{record: 'r:a', expr: 'm offset -25s'}`),
		"a subquery":                     group(`{record: 'r:a', expr: 'max_over_time(sum(m)[10m:45s])'}`),
		"a scalar":                       group(`{record: 'r:a', expr: 'time()'}, {record: 'r:b', expr: 'end()'}`),
		"NaN and infinity":               group(`{record: 'r:a', expr: odd}`),
		"histograms":                     group(`{record: 'r:a', expr: h}, {record: 'r:b', expr: 'sum(rate(r:a[5m]))'}`),
		"a choice among equal values":    group(`{record: 'r:a', expr: 'topk(2, tie * 2)'}, {record: 'r:b', expr: 'bottomk(2, sum by (n) (tie))'}`),
		"a limit":                        `groups: [{name: g, interval: 1m, query_offset: 30s, limit: 1, rules: [{record: 'r:a', expr: m}]}]`,
		"rules of one name":              group(`{record: 'r:a', expr: 'm{job="a"}'}, {record: 'r:a', expr: 'm{job="b"} * 2'}, {record: 'r:a', expr: 'sum(m)', labels: {job: all}}`),
		"a selector without a name":      group(`{record: 'r:a', expr: m}, {record: 'r:b', expr: 'count({job="a"})'}`),
		"info() with a label of results": group(`{record: 'r:a', expr: 'info(scraped, {zone=~".+"})'}`),
		"one name in two groups": `groups: [{name: x, interval: 1m, query_offset: 30s, rules: [{record: 'r:a', expr: 'm{job="a"}'}]},
  {name: y, interval: 25s, query_offset: 30s, rules: [{record: 'r:a', expr: 'm{job="b"}'}]}]`,
	} {
		t.Run(name, func(t *testing.T) {
			cluster := newTenant(t, file)
			cluster.live(t0, t0+2*hour, 0, variedInputs()...)
			want := cluster.results()
			require.NotEmpty(t, want)
			cluster.requireSettled()

			n := newTenant(t, file)
			n.write(variedInputs()...)
			n.backfill()
			require.Equal(t, want, n.results())
			require.Less(t, n.reads, 50, "single evaluations must share their reads")
			n.requireSettled()
		})
	}
}

func TestResultsThatLeaveTheMemoryEarlyStayTheSame(t *testing.T) {
	file := group(`{record: 'r:a', expr: 'm{job="a"}'}, {record: 'r:a', expr: 'm{job="b"}'}, {record: 'r:b', expr: 'sum_over_time(r:a[1h])'}`)
	whole, pieces := newTenant(t, file), newTenant(t, file)
	pieces.options.unwrittenLimit = 1
	for _, n := range []*tenant{whole, pieces} {
		n.write(variedInputs()[:4]...)
		n.backfill()
	}
	require.Equal(t, whole.results(), pieces.results())
	require.Greater(t, pieces.blocks, whole.blocks)
}

func TestRulesThatDependOnTheirEvaluationAreRefused(t *testing.T) {
	for name, c := range map[string]struct{ rules, reason string }{
		"own results by name":     {`{record: 'r:x', expr: 'r:x + 1 or vector(0)'}`, "reads its own results"},
		"own results by a label":  {`{record: 'r:x', expr: 'count by (job) ({job="a"})'}`, "matches its own result"},
		"own results by a regexp": {`{record: 'r:x', expr: 'count({__name__=~".+"})'}`, "matches its own result"},
		"future samples":          {`{record: 'r:x', expr: 'm offset -31s'}`, "query_offset"},
		"a future subquery":       {`{record: 'r:x', expr: 'max_over_time(m[5m:1m] offset -(1m + 1m))'}`, "query_offset"},
		"later results":           {fmt.Sprintf(`{record: 'r:x', expr: 'r:fine @ %d'}`, (t0+90*minute)/1000), "earlier backfill"},
		"alerts":                  {`{alert: A, expr: m}, {record: 'r:x', expr: 'count(ALERTS) or vector(0)'}`, "does not compute"},
		"namesakes on both sides": {`{record: 'r:x', expr: 'sum(r:fine)'}, {record: 'r:fine', expr: 'vector(1)'}`, "tells their results apart"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTenant(t, group(`{record: 'r:fine', expr: m}, `+c.rules+`, {record: 'r:child', expr: 'r:x * 2'}`))
			n.write(always(`m{job="a"}`, 1))
			_, err := n.try()
			var refused *RefusedError
			require.ErrorAs(t, err, &refused)
			require.Contains(t, refused.Reason, c.reason)
			require.Equal(t, []string{"r:fine"}, refused.Others)
			require.Equal(t, 120, n.backfill(refused.Others...)[0].Filled)
		})
	}
}

func TestASelectorThatRunsBeforeTheResultsThatItMatchesIsRefused(t *testing.T) {
	n := newTenant(t, group(`{record: 'r:first', expr: 'count({job="b"})'}, {record: 'r:second', expr: 'count({job="a"})', labels: {job: b}},
  {record: 'r:third', expr: 'count({job="c"})', labels: {job: d}}`))
	n.write(always(`m{job="a"}`, 1))
	_, err := n.try()
	require.ErrorContains(t, err, `rule "r:first" cannot be evaluated`)
	n.backfill("r:second")
	require.Equal(t, 119, n.backfill()[0].Filled)
}

func TestStoredAlertsAreInputs(t *testing.T) {
	n := newTenant(t, group(`{alert: A, expr: m}, {record: 'r:a', expr: 'count(ALERTS)'}`))
	n.write(always(`ALERTS{alertname="A"}`, 1))
	require.Equal(t, 120, n.backfill()[0].Filled)
}

func TestAnInterruptedRunReturnsTheContextsError(t *testing.T) {
	n := newTenant(t, group(`{record: 'r:a', expr: m}`))
	n.write(always("m", 1))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o := n.options
	o.Dir = t.TempDir()
	o.Notef = func(string, ...any) { cancel() }
	var err error
	o.Rules, err = Plan("t", []File{{Namespace: "ns", Text: n.file}}, nil)
	require.NoError(t, err)
	_, err = Run(ctx, o)
	require.ErrorIs(t, err, context.Canceled)
}

func TestARuleMayReadAResultAtAFixedTimeBeforeTheStart(t *testing.T) {
	n := newTenant(t, group(fmt.Sprintf(`{record: 'r:a', expr: m}, {record: 'r:growth', expr: 'r:a / r:a @ %d'}`, (t0-30*minute)/1000)))
	n.write(always("m", 6), series("r:a", t0-hour, t0-20*minute, func(float64) float64 { return 2 }))
	require.Equal(t, 120, n.backfill()[1].Filled)
	for _, s := range n.samples("r:growth", 0, math.MaxInt64) {
		require.EqualValues(t, 3, s.F)
	}
}
