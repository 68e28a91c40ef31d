package rulebackfill

import (
	"context"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/cluster/ruler"
)

// recent returns a tenant that is backfilled until now, which is a second after the evaluation of minute 150.
func recent(t *testing.T, file string) *tenant {
	n := newTenant(t, file)
	n.write(always("m", 1))
	n.options.EndMs = math.MaxInt64
	n.options.NowMs = n.timeAt(150) + 31_000
	return n
}

// checkpoint returns a sample for a group's evaluation with results at a timestamp.
func checkpoint(metric, group string, resultMs int64) promql.Vector {
	return promql.Vector{{Metric: labels.FromStrings(model.MetricNameLabel, metric, "group", group, "namespace", "ns"), T: resultMs + 30_000, F: float64(resultMs) / 1000}}
}

// reports lets the owner of group g return some states, and repeat the last.
func (n *tenant) reports(states ...rules.GroupSummary) {
	n.options.Groups = func(context.Context) ([]rules.GroupSummary, int64, error) {
		s := states[0]
		s.Tenant, s.Namespace, s.Group = "t", "ns", "g"
		states = states[min(1, len(states)-1):]
		return []rules.GroupSummary{s}, n.options.NowMs, nil
	}
}

func (n *tenant) lastResult(name string) int64 {
	all := n.samples(name, 0, math.MaxInt64)
	return all[len(all)-1].T
}

func TestABackfillStopsAtTheLastCompletedEvaluation(t *testing.T) {
	n := recent(t, group(byJob))
	n.write(checkpoint(ruler.CheckpointMetric, "g", n.timeAt(139)), checkpoint(ruler.CheckpointMetric, "g", n.timeAt(140)))
	n.write(checkpoint(ruler.PartialCheckpointMetric, "g", n.timeAt(150)), checkpoint(ruler.CheckpointMetric, "other", n.timeAt(150)))
	got := n.backfill()[0]
	require.Equal(t, n.timeAt(140), n.lastResult("r:a"))
	require.Equal(t, n.timeAt(140), got.EndMs)
	require.Contains(t, got.EndReason, "last completed evaluation")

	n.options.EndMs = t0 + hour
	require.Empty(t, n.backfill()[0].EndReason)
}

func TestALongerQueryOffsetMovesTheEndBack(t *testing.T) {
	n := recent(t, group(byJob))
	n.write(checkpoint(ruler.CheckpointMetric, "g", n.timeAt(150)))
	n.file = strings.Replace(n.file, "30s", "10m30s", 1)
	n.backfill()
	require.Equal(t, n.timeAt(140), n.lastResult("r:a"))
}

func TestANewGroupIsFilledUntilItsFirstEvaluation(t *testing.T) {
	unknown := rules.GroupSummary{Delay: "the group's owner n1 did not respond", DelayCauses: cause.Set{cause.OwnerUnknown}}
	waiting := rules.GroupSummary{LagSeconds: 9*60 + 1, Delay: "recording rules wait", DelayCauses: cause.Set{cause.RecordingWaits}}
	for name, c := range map[string]struct {
		states     []rules.GroupSummary
		wasDeleted bool
		lastMinute int64
	}{
		"idle":                   {states: []rules.GroupSummary{{}}, lastMinute: 150},
		"waiting for a sender":   {states: []rules.GroupSummary{waiting}, lastMinute: 140},
		"in a slow evaluation":   {states: []rules.GroupSummary{{LagSeconds: 61, LastEvaluation: time.Unix(1, 0)}}, lastMinute: 148},
		"not loaded yet":         {states: []rules.GroupSummary{unknown, {LagSeconds: 0.01}, waiting}, lastMinute: 140},
		"without an owner":       {states: []rules.GroupSummary{unknown}, lastMinute: 30},
		"deleted, and now again": {states: []rules.GroupSummary{{}}, wasDeleted: true, lastMinute: 150},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := recent(t, group(byJob))
				n.reports(c.states...)
				if c.wasDeleted {
					marker := checkpoint(ruler.CheckpointMetric, "g", n.timeAt(21))
					marker[0].F = stale
					n.write(checkpoint(ruler.CheckpointMetric, "g", n.timeAt(20)), marker)
				}
				require.NotEmpty(t, n.backfill()[0].EndReason)
				require.Equal(t, n.timeAt(c.lastMinute), n.lastResult("r:a"))
			})
		})
	}
}

func TestARuleStopsBeforeTheResultsThatItsParentStillLacks(t *testing.T) {
	const file = `groups: [{name: late, query_offset: 30s, rules: [{record: 'r:a', expr: m}]}, {name: g, query_offset: 30s, rules: [{record: 'r:b', expr: 'r:a'}]},
  {name: last, query_offset: 30s, rules: [{record: 'r:c', expr: 'r:b'}, {record: 'r:free', expr: m}]}]`
	n := recent(t, file)
	n.write(checkpoint(ruler.CheckpointMetric, "late", n.timeAt(100)))
	n.write(checkpoint(ruler.CheckpointMetric, "g", n.timeAt(149)), checkpoint(ruler.CheckpointMetric, "last", n.timeAt(149)))
	n.backfill()
	require.Less(t, n.lastResult("r:b"), n.timeAt(101))
	require.Greater(t, n.lastResult("r:b"), n.timeAt(100))
	require.Less(t, n.lastResult("r:c"), n.timeAt(102))
	require.Greater(t, n.lastResult("r:free"), n.timeAt(148))
}

func TestTheRecheckNoticesAGroupThatHasBegunEarlier(t *testing.T) {
	n := recent(t, group(byJob))
	n.reports(rules.GroupSummary{}, rules.GroupSummary{LagSeconds: 300, DelayCauses: cause.Set{cause.RecordingWaits}})
	o := n.options
	o.Dir = t.TempDir()
	var err error
	o.Rules, err = Plan("t", []File{{Namespace: "ns", Text: n.file}}, nil)
	require.NoError(t, err)
	outcomes, err := Run(t.Context(), o)
	require.NoError(t, err)
	require.ErrorContains(t, o.Recheck(t.Context(), outcomes), "may now evaluate")

	require.True(t, IsCurrent(o.Rules, []File{{Namespace: "ns", Text: "# a comment\n" + n.file}, {Namespace: "other", Text: n.file}}))
	require.False(t, IsCurrent(o.Rules, []File{{Namespace: "renamed", Text: n.file}}))
	require.False(t, IsCurrent(o.Rules, []File{{Namespace: "ns", Text: strings.Replace(n.file, "30s", "1m", 1)}}))
}

func TestAPlanUsesTheTenantsOffset(t *testing.T) {
	file := File{Namespace: "ns", Text: "groups: [{name: g, rules: [{record: r, expr: up}]}]"}
	changed := file
	changed.QueryOffsetMs = new(int64(0))
	planned, err := Plan("t", []File{changed}, nil)
	require.NoError(t, err)
	require.Zero(t, planned[0].group.QueryOffset())
	require.True(t, IsCurrent(planned, []File{changed}))
	require.False(t, IsCurrent(planned, []File{file}))
}
