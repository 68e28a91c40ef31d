package rulefile

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"
)

const withAnchors = `groups:
- &first
  name: a
  interval: 5s
  query_offset: 0
  limit: 0x10
  labels: &team {team: db, tier: 1.50, page: yes, none: ~, since: 2020-01-01}
  rules:
  - &down
    alert: Down
    expr: |
      up
        == 0
    for: 1h30m
    keep_firing_for: 1d
    labels: {team: web, <<: [{tier: 2}, *team]}
    annotations: {"<<": text}
  -
  - {<<: *down, alert: 404, for: ~, labels: *team}
  - *down
- {<<: *first, name: b, query_offset: ~, interval: 0s}
- name: empty
  rules:
`

func TestDecodeAgreesWithPrometheus(t *testing.T) {
	for _, text := range []string{
		"", "# nothing\n", "---\n", "groups:\n", "{}", withAnchors, "---\n" + withAnchors + "---\n",
		"\ufeff" + strings.ReplaceAll(withAnchors, "\n", "\r\n"), `{"groups": [{"name": "a", "rules": [{"record": "r", "expr": 1}]}]}`,
	} {
		want, problems := rulefmt.Parse([]byte(text), false, model.UTF8Validation, parser.NewParser(parser.Options{}), slog.New(slog.DiscardHandler))
		require.Empty(t, problems, text)
		got, err := Decode(text)
		require.NoError(t, err, text)
		require.Equal(t, want.Groups, got, text)
	}
}

func TestDecodeReadsAllDocumentsButNoExpressions(t *testing.T) {
	groups, err := Decode(`apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: x}
spec: {groups: [{name: a, partial_response_strategy: warn}]}
---
---
kind: List
items:
- {kind: PrometheusRule, spec: {groups: [{name: b}]}, status: {}}
---
groups: [{name: c, rules: [{alert: A, expr: "future(", labels: {x: "{{ future"}}]}]
`)
	require.NoError(t, err)
	require.Equal(t, []rulefmt.RuleGroup{
		{Name: "a"},
		{Name: "b"},
		{Name: "c", Rules: []rulefmt.Rule{{Alert: "A", Expr: "future(", Labels: map[string]string{"x": "{{ future"}}}},
	}, groups)
}

func TestDecodeRefuses(t *testing.T) {
	const group, rule = "groups:\n- name: g\n  ", "groups:\n- name: g\n  rules:\n  - alert: A\n    "
	bomb := "a0: &a0 []\n"
	for i := range 70 {
		bomb += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	for _, c := range [][2]string{
		{bomb, "with its aliases expanded"},
		{"groups: &g [*g]", "contains itself"},
		{"kind: ConfigMap", `line 1: unsupported kind "ConfigMap"`},
		{"kind: PrometheusRule\ngroups: []", `line 2: unknown field "groups"`},
		{"kind: PrometheusRule\nspec: {rules: []}", `line 2: unknown field "rules"`},
		{"- name: g", "line 1: want an object"},
		{"groups: [{}]", "needs a name"},
		{"groups: [{name: " + strings.Repeat("x", 513) + "}]", "needs a name"},
		{"groups: [{name: !!binary /w==}]", "want text in UTF-8"},
		{group + "\n---\n" + group, `line 6: group "g": the group in line 2 has the same name`},
		{group + "interval: 4s", `line 3: group "g": interval 4s: want at least 5s`},
		{group + "rules: {alert: A}", `line 3: group "g": want a list`},
		{group + "rules: []\n  rules: []", `line 4: group "g": duplicate field "rules"`},
		{group + "rules: [{alert: " + strings.Repeat("x", 513) + "}]", "the name has 513 bytes"},
		{group + "labels: {a: " + strings.Repeat("x", 11_000) + "}\n  rules: [" + strings.Repeat("{},", 100) + "]", "labels on each rule"},
		{rule + "for: 5", `line 5: group "g", rule 1 "A": for "5": want a duration`},
		{rule + "labels: {a: {{ $value }}}", `label "a": want a single value: quote`},
		{rule + "labels: {a: '" + strings.Repeat("{{if 1}}", 1001) + "'}", "more than 1000 actions"},
	} {
		_, err := Decode(c[0])
		require.ErrorContains(t, err, c[1])
	}
}
