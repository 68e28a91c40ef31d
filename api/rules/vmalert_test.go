package rules

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestAllErrorsOfAFileAreListedInOrder(t *testing.T) {
	_, err := Check(statetest.New(t, time.Now, nil).State(), "a", "ns", []byte(`groups:
- name: one
  eval_delay: 1m
  interval: 1s
  rules:
  - {record: r, expr: up default 0}
  - alert: A
    expr: up{stage="%{STAGE}"}
    for: soon
    annotations:
      a: '{{ .Expr }}'
      b: '{{ $activeAt }}'
      c: '{{ range $labels }}{{ range $labels }}{{ end }}{{ end }}'
      d: '{{ with query "up" | first }}{{ .Name }}{{ end }} {{ $labels.k8s.pod }}'
- name: one
  rules:
  - {alert: B, exp: up}
  - {alert: C, expr: rate(up)}
`))
	require.Error(t, err)
	lines := strings.Split(err.Error(), "\n")
	want := []string{
		"3: .*eval_delay", "4: .*at least 5s", "6: .*default is MetricsQL", `8: .*placeholder %\{STAGE\}`, `9: .*"soon"`, `11: .*field \.Expr does not exist`,
		`12: .*\$activeAt`, "13: .*nested range", `14: .*field \.Name and \.pod does not`, "15: .*same name", `17: .*unknown field "exp"`, "18: .*add a range",
	}
	require.Len(t, lines, len(want), err)
	for i, pattern := range want {
		require.Regexp(t, "^line "+pattern, lines[i])
	}
}

func TestAnUnquotedPlaceholderIsNamed(t *testing.T) {
	_, err := checkRuleText("groups:\n- name: g\n  interval: %{INTERVAL}\n")
	require.ErrorContains(t, err, "line 3: the placeholder %{INTERVAL}")
}

func TestOrdinaryTemplatesAndPercentSignsPass(t *testing.T) {
	file, err := checkRuleText(`# %{COMMENT}
groups:
- name: g
  rules:
  - alert: A
    expr: up %{job="a"} > 0 # 5 %
    labels: {severity: page, job: '{{ $labels.job }}'}
    annotations:
      a: '{{ if $value }}{{ printf "%.1f%%" $value }}%{{ end }} 100% {x} %{} {{ $labels.job }}'
      b: '{{ .Labels.Expr }} {{ .ExternalLabels.a }} {{ .ExternalURL }} {{ .Value | humanize }} {{ (now | toTime).Unix }}'
      c: '{{ range query "up" }}{{ .Labels.job }} {{ .Value }} {{ $.Value }}{{ end }}'
`)
	require.NoError(t, err)
	require.Empty(t, VmalertWarnings([]*clusterpb.RuleFile{file}))
}

func TestRulesWithOtherResultsThanInVmalertGetOneWarning(t *testing.T) {
	const text = `groups: [{name: g, rules: [
  {alert: Own, expr: up, labels: {team: shop}, annotations: {a: '{{ $labels.team }}'}},
  {alert: Grouped, expr: sum by (team) (up), labels: {team: shop}, annotations: {a: '{{ $labels.team }}'}},
  {record: slow, expr: 'histogram_quantile(0.9, sum by (vmrange) (x))'}]}]`
	warnings := VmalertWarnings([]*clusterpb.RuleFile{{Namespace: "a", Text: text}, {Namespace: "b", Text: text}})
	require.Len(t, warnings, 2)
	require.Regexp(t, `^namespaces "a", "b": .*\$labels.*: "Own";`, warnings[0])
	require.Regexp(t, `vmrange.*: "slow";`, warnings[1])
}

func TestAStoredGroupWithVmalertsFieldsDoesNotBlockEdits(t *testing.T) {
	const text = `groups: [{name: g, rules: [{alert: A, expr: 'up{a="%{A}"}', annotations: {a: '{{ .Expr }}'}}]}]`
	st := statetest.New(t, time.Now, nil).State()
	_, err := check(st, "a", "ns", []byte(text), editedFile)
	require.NoError(t, err)
	_, err = check(st, "a", "ns", []byte(text), uploadedGroup)
	require.ErrorContains(t, err, ".Expr")
}
