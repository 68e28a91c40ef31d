package usage

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/tsdb"
)

const (
	// nearLimit is the fraction of its limit from which a metric is listed in a tenant's usage.
	nearLimit = 0.8
	// maxListedMetrics limits the metrics in a tenant's usage and in warnings.
	maxListedMetrics = 10
	// maxFullestMetrics limits the metrics that a member reports for a tenant. It is larger than maxListedMetrics,
	// because the members rank the metrics slightly differently.
	maxFullestMetrics = 3 * maxListedMetrics
)

// fullestMetrics returns up to n of the metrics that have a limit, the fullest first.
func fullestMetrics(series map[string]float64, perMetric *clusterpb.SeriesPerMetric, n int) (all []Limit) {
	for name, used := range series {
		if limit := limits.OfMetric(perMetric, name); limit > 0 {
			all = append(all, Limit{Limit: "series_per_metric", Metric: name, Used: used, Of: limit})
		}
	}
	slices.SortFunc(all, func(a, b Limit) int {
		return cmp.Or(cmp.Compare(b.Used/float64(b.Of), a.Used/float64(a.Of)), cmp.Compare(a.Metric, b.Metric))
	})
	return all[:min(len(all), n)]
}

// metricsNearLimit returns the fullest metric, and the other metrics that are near their limit.
func metricsNearLimit(series map[string]float64, perMetric *clusterpb.SeriesPerMetric) (near []Limit) {
	for i, l := range fullestMetrics(series, perMetric, maxListedMetrics) {
		l.Used = math.Round(l.Used)
		if i == 0 || l.Used >= nearLimit*float64(l.Of) {
			near = append(near, l)
		}
	}
	return near
}

// measureMetrics returns the series that this node counts for a tenant's fullest metrics, or nil if perMetric is nil.
func (r *Reporter) measureMetrics(ctx context.Context, t *clusterpb.Tenant, part tsdb.Part, perMetric *clusterpb.SeriesPerMetric) (series map[string]float64, err error) {
	if perMetric == nil {
		return series, nil
	}
	all, err := r.cfg.Store.Usage().SeriesByMetric(ctx, keyOf(t), part.Slots)
	series = map[string]float64{}
	for _, l := range fullestMetrics(all, perMetric, maxFullestMetrics) {
		series[l.Metric] = l.Used
	}
	return series, err
}

// perMetricQuery requests a tenant's fullest metrics for a value of series_per_metric that need not be in force.
type perMetricQuery struct {
	moment
	Tenant    string
	PerMetric *clusterpb.SeriesPerMetric
}

func (r *Reporter) localFullestMetrics(ctx context.Context, q perMetricQuery) (series map[string]float64, err error) {
	st := r.cfg.State()
	t := st.Tenant(q.Tenant)
	if t == nil { // the tenant is not in this node's control state yet
		return series, nil
	}
	return r.measureMetrics(ctx, t, newParts(st, r.cfg.Self, q.moment).of(t), q.PerMetric)
}

// FullMetricWarnings returns a warning for each of a tenant's fullest metrics that has more series than perMetric allows.
func (r *Reporter) FullMetricWarnings(ctx context.Context, tenant string, perMetric *clusterpb.SeriesPerMetric) (warnings []string) {
	answers, _ := r.fullest.DoTogether(ctx, func(answering []string) perMetricQuery { return perMetricQuery{r.moment(answering), tenant, perMetric} })
	var series map[string]float64
	for _, a := range answers {
		series = addCounts(series, a.Body)
	}
	for _, l := range metricsNearLimit(series, perMetric) {
		if l.Used > float64(l.Of) {
			warnings = append(warnings, fmt.Sprintf("tenant %s: metric %s already has %.0f series, more than its series_per_metric limit of %d: they continue, and its new series are refused",
				tenant, state.Quote(l.Metric), l.Used, l.Of))
		}
	}
	return warnings
}
