package rules

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestFieldsOfVmalertAreIgnoredOrRefusedByName(t *testing.T) {
	const plain = "groups: [{name: g, rules: [{record: r, expr: up}]}]"
	const ignored = "groups: [{name: g, concurrency: 2, type: prometheus, eval_alignment: false, debug: true, rules: [{record: r, expr: up, debug: true, update_entries_limit: 5}]}]"
	st := statetest.New(t, time.Now, nil).State()
	before, err := Check(st, "a", "ns", []byte(plain))
	require.NoError(t, err)
	require.Empty(t, VmalertWarnings([]*clusterpb.RuleFile{before}))
	after, err := Check(st, "a", "ns", []byte(ignored))
	require.NoError(t, err)
	require.Equal(t, decodeByName(before), decodeByName(after))
	require.Equal(t, []string{`namespace "ns": these fields of vmalert are ignored, and change no result: concurrency, debug, eval_alignment, type, update_entries_limit`},
		VmalertWarnings([]*clusterpb.RuleFile{after}))

	for field, want := range map[string]string{
		"eval_delay: 1m":                  "eval_delay .*: rename the field to query_offset",
		"eval_offset: 1m":                 "eval_offset .*: remove the field",
		"eval_alignment: true":            "eval_alignment .*: remove the field",
		"type: graphite":                  "type .*: only PromQL",
		"params: {extra_label: [a=b]}":    "params .*: write any label filters",
		"headers: ['Token: secret']":      "headers .*: a rule reads its own tenant",
		"notifier_headers: ['A: secret']": "notifier_headers .*--alertmanager.config-file",
	} {
		_, err := Check(st, "a", "ns", []byte("groups:\n- name: g\n  "+field))
		require.Regexp(t, `^line 3: group "g": vmalert's field `+want, err)
		require.NotContains(t, err.Error(), "secret")
	}
}

func TestMetricsQLIsRefusedWithARemedy(t *testing.T) {
	st := statetest.New(t, time.Now, nil).State()
	for expr, want := range map[string]string{
		"range_median(up)":               `"range_median".*function of MetricsQL`,
		"up default 0":                   "default is MetricsQL",
		"up if x":                        "if is MetricsQL",
		"up ifnot x":                     "ifnot is MetricsQL",
		"sum(up) by (job) limit 3":       "limit is MetricsQL",
		"rate(up[5m]) keep_metric_names": "keep_metric_names is MetricsQL",
		"WITH (f = up) f":                "WITH is MetricsQL",
		`up{a="1" or b="2"}`:             "or between label filters",
		"rate(up)":                       "add a range",
		"max_over_time(sum(up)[5m])":     "write a subquery",
		"rate(up[5i])":                   "unit of MetricsQL",
		"up > 5Ki":                       "unit of MetricsQL",
		"sum(up":                         "unclosed left parenthesis$",
	} {
		_, err := Check(st, "a", "ns", []byte("groups: [{name: g, rules: [{record: r, expr: '"+expr+"'}]}]"))
		require.Regexp(t, want, err, expr)
	}
}

func TestTheTenantsOffsetCountsTowardsTheLookback(t *testing.T) {
	files := []*clusterpb.RuleFile{{Namespace: "ns", Text: `groups:
- {name: default, interval: 5m, rules: [{record: r, expr: up}]}
- {name: own, query_offset: 1m, rules: [{record: r, expr: up}]}`}}
	require.Empty(t, LookbackWarnings(files, 0))
	require.Contains(t, LookbackWarnings(files, 10*time.Minute)[0], `times: "ns/default" (5m + 10m);`)
}
