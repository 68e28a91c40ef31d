package prom

// corpusSkip names cases whose expected result needs a feature flag that is off in muster, as it is by
// default in Prometheus. Instead of that result, muster must return the result of Prometheus without
// the flag. An entry fails once muster returns the expected result.
type corpusSkip struct {
	flag  string
	exprs []string
}

const (
	wholeFile          = "*"
	delayedNameRemoval = "promql-delayed-name-removal"
)

var corpusSkips = map[string]corpusSkip{
	// The parser refuses this syntax.
	"fill-modifier.test": {"promql-binop-fill-modifiers", []string{wholeFile}},
	// The TSDB does not store start timestamps.
	"start_timestamps.test": {"use-start-timestamps", []string{wholeFile}},
	// Without the flag, rate() removes the metric name at once.
	"name_label_dropping.test": {delayedNameRemoval, []string{
		`label_replace(rate({env="1"}[10m]), "my_name", "rate_$1", "__name__", "(.+)")`,
		`label_replace(rate({env="1"}[10m]), "__name__", "rate_$1", "__name__", "(.+)")`,
		`label_join(rate({env="1"}[10m]), "my_name", "_", "__name__")`,
		`label_join(rate({env="1"}[10m]), "__name__", "_", "__name__", "env")`,
		`sum(rate({env="1"}[10m])) by (env)`,
		`label_replace(sum by (__name__) (rate(metric_total{env="2"}[5m])), "__name__", "$1", "__name__", "(.+)")`,
		`sum by (__name__) (metric_total{env="1"} or rate(metric_total{env="2"}[5m]))`,
		`sum by (__name__) (rate(metric_total{env="2"}[5m]) or metric_total{env="1"})`,
	}},
	// Without the flag, annotations do not name the metric.
	"histograms.test": {delayedNameRemoval, []string{
		`histogram_quantile(0.8, series)`,
		`histogram_quantiles(series, "q", 0.1, 0.2)`,
		`histogram_fraction(-Inf, 1, series)`,
		`histogram_quantile(0.5, invalid_only)`,
		`histogram_quantile(0.5, series)`,
		`histogram_quantiles(series, "q", 0.25, 0.5)`,
	}},
	// Without the flag, annotations do not name the metric.
	"native_histograms.test": {delayedNameRemoval, []string{
		`histogram_quantile(1, histogram_nan)`,
		`histogram_quantile(0.81, histogram_nan)`,
		`histogram_quantiles(histogram_nan, "q", 0.81)`,
		`histogram_quantile(0.8, histogram_nan{case="100% NaNs"})`,
		`histogram_quantile(0.8, histogram_nan{case="20% NaNs"})`,
		`histogram_quantile(0.4, histogram_nan{case="100% NaNs"})`,
		`histogram_quantile(0.4, histogram_nan{case="20% NaNs"})`,
		`histogram_fraction(-Inf, 0.7071067811865475, histogram_nan)`,
		`histogram_fraction(-Inf, +Inf, histogram_nan)`,
		`histogram_quantile(0.2, histogram_nan_multi{case="NaN"})`,
		`histogram_fraction(-Inf, 1.515716566510398, histogram_nan_multi{case="NaN"})`,
		`histogram_quantile(0.4, histogram_nan_multi{case="3 buckets"})`,
		`histogram_fraction(-Inf, 2.82842712474619, histogram_nan_multi{case="3 buckets"})`,
		`histogram_quantile(0.5, myHistogram1)`,
		`histogram_quantile(0.5, myHistogram2)`,
		`histogram_quantile(0.5, mixedHistogram)`,
		`histogram_quantiles(mixedHistogram, "q", 0.5)`,
	}},
}
