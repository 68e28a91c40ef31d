package rules

import (
	"regexp"
)

// metricsQLErrors lists the errors of PromQL's parser for extensions of MetricsQL, the language of VictoriaMetrics.
var metricsQLErrors = []struct {
	pattern *regexp.Regexp
	advice  string
}{
	{regexp.MustCompile(`(?i)identifier "default"`), "default is MetricsQL: use the operator or, and vector(0) for the number 0"},
	{regexp.MustCompile(`(?i)identifier "if"`), "if is MetricsQL: use the operator and"},
	{regexp.MustCompile(`(?i)identifier "ifnot"`), "ifnot is MetricsQL: use the operator unless"},
	{regexp.MustCompile(`(?i)identifier "limit"`), "limit is MetricsQL: use topk"},
	{regexp.MustCompile(`(?i)identifier "keep_metric_names"`), "keep_metric_names is MetricsQL: remove it, and write one rule per metric"},
	{regexp.MustCompile(`unexpected .*or.* in label matching`), "or between label filters is MetricsQL: join two selectors with or"},
	{regexp.MustCompile(`expected type range vector .* got instant vector`), "only MetricsQL allows no range: add a range such as [5m]"},
	{regexp.MustCompile(`ranges only allowed for vector selectors`), "only MetricsQL allows that: write a subquery such as [5m:]"},
	{regexp.MustCompile(`unknown function`), "if it is a function of MetricsQL, rewrite the expression in PromQL"},
	{regexp.MustCompile(`bad number or duration syntax`), "if it has a unit of MetricsQL, such as i or Ki, write a plain number or duration"},
}

var withExpression = regexp.MustCompile(`(?im)^\s*with\s*\(`)

// metricsQLAdvice returns a suffix for a parser's error that MetricsQL may have caused, or "".
func metricsQLAdvice(expr string, err error) string {
	if withExpression.MatchString(expr) {
		return "; WITH is MetricsQL: write each definition in place"
	}
	for _, known := range metricsQLErrors {
		if known.pattern.MatchString(err.Error()) {
			return "; " + known.advice
		}
	}
	return ""
}
