package limits

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// MaxMetrics is the number of metrics that series_per_metric can list.
	MaxMetrics = 100
	// MaxMetricNameBytes is the length of the longest name that series_per_metric can list.
	MaxMetricNameBytes = 256
)

// HasSeriesLimit reports whether active_series or series_per_metric can refuse a new series.
func (v Values) HasSeriesLimit() bool { return v.ActiveSeries > 0 || v.SeriesPerMetric != nil }

// ResolvePerMetric returns a tenant's series_per_metric (own), or else the default (all). It returns nil if that value
// limits no metric.
func ResolvePerMetric(own, all *clusterpb.SeriesPerMetric) *clusterpb.SeriesPerMetric {
	p := cmp.Or(own, all)
	if p.GetDefault() > 0 || slices.ContainsFunc(p.GetMetrics(), func(m *clusterpb.MetricLimit) bool { return m.GetSeries() > 0 }) {
		return p
	}
	return nil
}

// OfMetric returns the series limit of a metric, or 0 if it has none.
func OfMetric(p *clusterpb.SeriesPerMetric, name string) int64 {
	if i, found := findMetric(p, name); found {
		return p.GetMetrics()[i].GetSeries()
	}
	return p.GetDefault()
}

func findMetric(p *clusterpb.SeriesPerMetric, name string) (index int, found bool) {
	return slices.BinarySearchFunc(p.GetMetrics(), name, func(m *clusterpb.MetricLimit, name string) int { return strings.Compare(m.GetName(), name) })
}

// WithMetric returns a copy of p in which a metric has another limit. If p cannot list the metric, the default changes.
func WithMetric(p *clusterpb.SeriesPerMetric, name string, series int64) *clusterpb.SeriesPerMetric {
	out := &clusterpb.SeriesPerMetric{Default: p.GetDefault(), Metrics: slices.Clone(p.GetMetrics())}
	entry := &clusterpb.MetricLimit{Name: name, Series: series}
	switch i, found := findMetric(p, name); {
	case found:
		out.Metrics[i] = entry
	case CanList(name) && len(out.Metrics) < MaxMetrics:
		out.Metrics = slices.Insert(out.Metrics, i, entry)
	default:
		out.Default = series
	}
	return out
}

// CanList reports whether series_per_metric can list a metric name. Such a name needs no escaping in the value of the
// flag, or between a shell's single quotes.
func CanList(name string) bool {
	isUnprintable := func(r rune) bool { return !unicode.IsPrint(r) }
	return name != "" && len(name) <= MaxMetricNameBytes && utf8.ValidString(name) &&
		!strings.ContainsAny(name, " ,='\"`\\") && !strings.ContainsFunc(name, isUnprintable)
}

// PerMetricTexts returns the comma-separated items of the flag --series-per-metric, such as 5000 and up=0. It returns nil
// if p is nil.
func PerMetricTexts(p *clusterpb.SeriesPerMetric) []string {
	if p == nil {
		return nil
	}
	texts := []string{strconv.FormatInt(p.GetDefault(), 10)}
	for _, m := range p.GetMetrics() {
		texts = append(texts, m.GetName()+"="+strconv.FormatInt(m.GetSeries(), 10))
	}
	return texts
}
