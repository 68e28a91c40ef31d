package state

import (
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
)

// checkSeriesPerMetric validates the field series_per_metric, which may be nil.
func checkSeriesPerMetric(prefix string, p *clusterpb.SeriesPerMetric) *clusterpb.Refusal {
	field := prefix + "series_per_metric"
	if n := p.GetDefault(); n < 0 || n > maxLimit {
		return Invalid(field, "%s: the default must be from 0 to %d; 0 means no limit", field, maxLimit)
	}
	if n := len(p.GetMetrics()); n > limits.MaxMetrics {
		return Invalid(field, "%s lists %d metrics: want at most %d", field, n, limits.MaxMetrics)
	}
	previous := ""
	for _, m := range p.GetMetrics() {
		switch name := m.GetName(); {
		case !limits.CanList(name):
			return Invalid(field, "%s: invalid metric name %s: want 1 to %d bytes without spaces, commas, quotes, backslashes and equals signs",
				field, Quote(name), limits.MaxMetricNameBytes)
		case name <= previous:
			return Invalid(field, "%s: metric %s is repeated or out of order", field, Quote(name))
		case m.GetSeries() < 0 || m.GetSeries() > maxLimit:
			return Invalid(field, "%s: the limit of metric %s must be from 0 to %d; 0 means no limit", field, Quote(name), maxLimit)
		}
		previous = m.GetName()
	}
	return nil
}
