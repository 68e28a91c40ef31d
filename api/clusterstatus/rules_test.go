package clusterstatus

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestStatusOnlyWarnsAboutRules(t *testing.T) {
	c := statetest.New(t, time.Now, nil)
	type report = clusterpb.RulerStatus
	warnings := func(change func(*report)) string {
		r := &report{Ready: true, Alertmanagers: []string{"default"}}
		change(r)
		var o Status
		o.addRules(c.State(), []*clusterpb.Health{
			{Report: &clusterpb.Report{Node: "n1", Ruler: r}},
			{Report: &clusterpb.Report{Node: "older"}},
			{Report: &clusterpb.Report{Node: "silent", Ruler: &report{FailingGroups: 9}}, LastContactMs: time.Hour.Milliseconds()},
		})
		require.Empty(t, o.Problems)
		return strings.Join(o.Warnings, "\n")
	}
	require.Empty(t, warnings(func(*report) {}), "a cluster without rules needs no evaluator")
	for alerting, id := range []string{"records", "alerts"} {
		c.PutTenant(id)
		c.Apply(&clusterpb.PutRules{Tenant: id, Files: []*clusterpb.RuleFile{{Namespace: "f", Text: "x", Rules: 1, AlertingRules: uint32(alerting)}}})
	}
	whole := statusOf(c.State(), nil, "n1", nil, state.PlanSlots, time.Now())
	require.Contains(t, strings.Join(whole.Warnings, "\n"), "no node evaluates rules")
	c.Apply(&clusterpb.SetEvaluators{Nodes: []string{"n1"}})

	groups := []*clusterpb.RuleGroupProblem{{Tenant: "a", Namespace: "f", Group: "g\x1b", Error: "run `x`\n", LagMs: 90_500}}
	undelivered := func(partly bool) func(*report) {
		return func(r *report) {
			r.Undelivered = []*clusterpb.UndeliveredAlerts{{Tenant: "b", Partly: partly}, {Tenant: "a", Error: "503", FailingMs: 61_000, Partly: partly}}
		}
	}
	for _, test := range []struct {
		change func(*report)
		want   string
	}{
		{func(*report) {}, ""},
		{func(r *report) { r.Ready = false }, "no node evaluates rules.*"},
		{func(r *report) { r.FailingGroups, r.Failing = 1, groups }, `rule group "f/g\\x1b" of tenant a is failing: "run 'x'\\n"`},
		{func(r *report) { r.LateGroups, r.Late = 40, groups }, `40 rule groups are late, including .* by 1m30s: .*`},
		{undelivered(false), `notifications of a, b are not delivered; on n1 .* 1m1s: "503"`},
		{undelivered(true), `notifications of a, b reach only some .*`},
		{func(r *report) { r.Alertmanagers = nil }, `Alertmanager "default" is not configured on n1, which cannot send the alerts of alerts: .*`},
	} {
		require.Regexp(t, "^"+test.want+"$", warnings(test.change))
	}
}
