package querylimit

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/budget"
)

func TestExpressions(t *testing.T) {
	burn := `(
  # (((((((( a comment nests nothing
  sum by (cluster) (rate(apiserver_request_sli_duration_seconds_count{job="apiserver",verb=~"LIST|GET",subresource!~"proxy|attach|log|exec|portforward"}[1d]))
  -
  ((sum by (cluster) (rate(apiserver_request_sli_duration_seconds_bucket{job="apiserver",scope=~"resource|",le=~"1(\\.0)?"}[1d])) or vector(0)))
) / sum by (cluster) (rate(apiserver_request_total{job="apiserver"}[1d]))`
	for name, good := range map[string]string{
		"rule":             burn,
		"many rules":       strings.Repeat(burn+"\nor\n", 30) + burn,
		"long selector":    `up{instance=~"` + strings.Repeat("10\\\\.0\\\\.0\\\\.1:9100|", 5000) + `"}`,
		"brackets quoted":  `label_replace(up, "a", "` + strings.Repeat("(", 1000) + `\"((", "b", '((\'((') or x{a=` + "`((\\`" + `}`,
		"operators quoted": `up{a="` + strings.Repeat("-", 5000) + `"}`,
		"not closed":       `up{a="`,
		"escape at end":    `up{a="\`,
		"nothing":          "",
	} {
		require.NoError(t, CheckExpression(good), name)
	}
	for name, bad := range map[string]string{
		"brackets":  strings.Repeat("(", 101) + "a" + strings.Repeat(")", 101),
		"calls":     strings.Repeat("abs(", 200) + "a" + strings.Repeat(")", 200),
		"signs":     strings.Repeat("-", 2000) + "a",
		"sums":      strings.Repeat("a+", 2000) + "a",
		"words":     strings.Repeat("a oR ", 2000) + "a",
		"bits":      strings.Repeat("a bitand a bitor a bitxor ", 400) + "a",
		"long":      `a{b="` + strings.Repeat("c", budget.MaxExpression) + `"}`,
		"long code": "sum by (" + strings.Repeat("abcdefgh,", 10_000) + "a) (b)",
	} {
		require.Error(t, CheckExpression(bad), name)
	}
	require.NoError(t, AddExpressions(new(budget.Patterns), "a", "b"))
	require.Error(t, AddExpressions(new(budget.Patterns), "a", strings.Repeat("(", 101)))
	half := `a{b="` + strings.Repeat("c", budget.MaxExpression/2) + `"}`
	require.Error(t, AddExpressions(new(budget.Patterns), half, half))
}
