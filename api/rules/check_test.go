package rules

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const checkedGroup = "groups:\n- name: g\n  rules:\n"

func checkRuleText(text string) (*clusterpb.RuleFile, error) {
	return Check(state.EmptyState(), "a", "ns", []byte(text))
}

func TestCheckKeepsTheTextAndCountsRules(t *testing.T) {
	text := strings.ReplaceAll(checkedGroup+"  - &a {alert: A, expr: up} # note\n  - *a\n  - {record: r, expr: up, labels: {a: '{{'}}\n---\n", "\n", "\r\n")
	file, err := checkRuleText("\ufeff" + text)
	require.NoError(t, err)
	require.Equal(t, []any{"ns", text, uint32(3), uint32(2)}, []any{file.Namespace, file.Text, file.Rules, file.AlertingRules})
	require.Greater(t, int(file.ExpandedBytes), len(text))
	_, err = checkRuleText("")
	require.NoError(t, err)
}

func TestCheckLocatesErrors(t *testing.T) {
	const rule = `group "g", rule 2 "A": `
	for _, c := range []struct {
		text string
		line int
		want string
	}{
		{"expr: up +", 6, rule + "invalid expression"},
		{"expr: " + strings.Repeat("(", 101), 6, rule + "more than 100 brackets"},
		{"for: 1m", 5, rule + "the field expr is missing"},
		{"exp: a\u00a0b", 6, rule + `unknown field "exp"`},
		{"expr: up\n    record: r", 5, rule + "only one of"},
		{"expr: up\n    annotations:\n      a: '{{ nope }}'", 8, rule + `annotation "a"`},
		{"expr: up\n    labels:\n      a: '{{ range 9 }}{{ end }}'", 8, rule + `label "a": range`},
		{"expr: up\n  labels:\n    a: '{{ range 9 }}{{ end }}'", 8, rule + `label "a": range`},
		{"expr: up\n  labels:\n    __name__: x", 8, `group "g": invalid label name`},
		{"expr: up\n  - {record: \"{\\e[2J\", expr: up}", 7, `group "g", rule 3 "{\x1b[2J": braces`},
	} {
		text := checkedGroup + "  - {record: r, expr: up}\n  - alert: A\n    " + c.text
		_, err := checkRuleText(text)
		require.ErrorContains(t, err, fmt.Sprintf("line %d: %s", c.line, c.want))
		require.NotContains(t, err.Error(), "\x1b")
		_, err = checkRuleText("kind: PrometheusRule\r\nspec:\r\n  " + strings.ReplaceAll(text, "\n", "\r\n  "))
		require.ErrorContains(t, err, fmt.Sprintf("line %d: %s", c.line+2, c.want))
	}
}

func TestCheckFollowsTheTenantsExperimentalFunctions(t *testing.T) {
	c := statetest.New(t, time.Now, nil)
	c.PutTenant("off")
	c.Apply(&clusterpb.PutTenant{Id: "on", Spec: &clusterpb.TenantSpec{Query: &clusterpb.QueryOptions{ExperimentalFunctions: new(true)}}})
	text := []byte(checkedGroup + "  - {record: r, expr: 'mad_over_time(up[5m])'}")
	_, err := Check(c.State(), "on", "ns", text)
	require.NoError(t, err)
	_, err = Check(c.State(), "off", "ns", text)
	require.ErrorContains(t, err, "query.experimental_functions")
}

func TestCheckBoundsTheCostOfAFile(t *testing.T) {
	const ordinary = `  - {alert: A, expr: 'sum(rate(a{code=~"5..",path=~"/api/.+"}[5m])) / sum(rate(a[5m])) > 0.1', annotations: {a: '{{ $value }}'}}` + "\n"
	largest := checkedGroup + strings.Repeat(ordinary, 2000)
	largest += strings.Repeat("#", state.MaxRuleFileBytes-len(largest))
	_, err := checkRuleText(largest)
	require.NoError(t, err)
	_, err = checkRuleText(largest + "#")
	require.ErrorContains(t, err, "the file has 1048577 bytes")

	classes := strings.Repeat("[a-é]", 150) // counts as a Unicode class, but compiles quickly
	for _, c := range [][2]string{
		{"expr: a" + strings.Repeat("+a", 900), "chains of operators"},
		{`expr: 'a{b=~"` + classes + `"}'`, "too expensive"},
		{`expr: a, labels: {a: '{{ match "` + classes + `" "" }}'}`, "too expensive"},
	} {
		rule := "  - {alert: A, " + c[0] + "}\n"
		_, err = checkRuleText(checkedGroup + rule)
		require.NoError(t, err)
		_, err = checkRuleText(checkedGroup + strings.Repeat(rule, 20))
		require.ErrorContains(t, err, c[1])
	}
}

func TestDiffComparesGroups(t *testing.T) {
	before := &clusterpb.RuleFile{Text: "groups: [{name: a, interval: 60s, labels: {}}, {name: b, rules: [{expr: x}]}, {name: c}]"}
	after := &clusterpb.RuleFile{Text: "groups: [{name: d}, {name: b, rules: [{expr: z}]}, {name: a, interval: 1m}] # note"}
	lists := func(all ...[]string) [][]string { return all }
	require.Equal(t, [][]string{{"d"}, {"b"}, {"c"}}, lists(Diff(before, after)))
	require.Equal(t, [][]string{{"a", "b", "d"}, nil, nil}, lists(Diff(nil, after)))
	require.Equal(t, [][]string{nil, nil, {"a", "b", "c"}}, lists(Diff(before, nil)))
}
