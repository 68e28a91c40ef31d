package admin

import (
	"context"
	"maps"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
)

// perMetricObject is the API representation of series_per_metric.
type perMetricObject struct {
	Default int64            `json:"default"`
	Metrics map[string]int64 `json:"metrics,omitempty"`
}

func perMetricOf(p *clusterpb.SeriesPerMetric) *perMetricObject {
	if p == nil {
		return nil
	}
	o := &perMetricObject{Default: p.GetDefault(), Metrics: map[string]int64{}}
	for _, m := range p.GetMetrics() {
		o.Metrics[m.GetName()] = m.GetSeries()
	}
	return o
}

// spec converts the field to its protobuf form. It returns nil for a nil receiver.
func (o *perMetricObject) spec() *clusterpb.SeriesPerMetric {
	if o == nil {
		return nil
	}
	p := &clusterpb.SeriesPerMetric{Default: o.Default}
	for _, name := range slices.Sorted(maps.Keys(o.Metrics)) {
		p.Metrics = append(p.Metrics, &clusterpb.MetricLimit{Name: name, Series: o.Metrics[name]})
	}
	return p
}

// perMetricWarnings names a tenant's metrics that already exceed their limit, if series_per_metric changes from st to next.
func (a *api) perMetricWarnings(ctx context.Context, st, next *state.State, id string) []string {
	was := st.TenantConfig(st.Tenant(id)).Limits.SeriesPerMetric
	is := next.TenantConfig(next.Tenant(id)).Limits.SeriesPerMetric
	if a.cfg.FullMetrics == nil || st.Tenant(id) == nil || is == nil || slices.Equal(limits.PerMetricTexts(was), limits.PerMetricTexts(is)) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, a.cfg.ReadTimeout)
	defer cancel()
	return a.cfg.FullMetrics(ctx, id, is)
}
