package tsdb

import (
	"context"
	"fmt"

	"github.com/prometheus/common/model"
)

// The counts per metric are not stored. After a crash, the WAL replay restores them with the head's series, so every
// acknowledged series keeps its place. A replica that was down accepts the series that it has missed like new series, and
// repair fetches the samples that it refuses.

// isMetricFull reports whether the metric of a new series has reached its limit. counted is the number of series in the
// quota's slots. The check has a margin, because a limit per metric is often too small for an even spread over the slots.
func (e *engine) isMetricFull(q Quota, raw string, counted int64, replicated bool) bool {
	if q.PerMetric == nil || !canonical(raw) { // the append refuses invalid labels
		return false
	}
	name := viewString(raw).Get(model.MetricNameLabel)
	limit := q.PerMetric(name)
	return limit > 0 && isFull(e.counter.metricAmong(name, counted), e.counter.refusedOfMetric(name, q.Slots), q.limit(limit, true, replicated))
}

// SeriesByMetric estimates how many of a tenant's series in a set of slots, which may be nil, belong to each metric. Its
// cost depends on the number of metrics and slots, but not of series.
func (u Usage) SeriesByMetric(ctx context.Context, key Key, slots *SlotSet) (series map[string]float64, err error) {
	if slots != nil {
		u.d.ifOpen(key, func(e *engine) { series, err = e.seriesByMetric(ctx, slots) })
	}
	if err != nil {
		return nil, fmt.Errorf("count the series of %s by metric: %w", key, err)
	}
	return series, nil
}

// fullestMetric estimates the highest fraction that a metric uses of its limit across the cluster.
func (e *engine) fullestMetric(q Quota) (fullest float64) {
	if q.PerMetric == nil {
		return 0
	}
	series, _ := e.seriesByMetric(context.Background(), q.Slots) // an unreadable head reports no use
	for name, n := range series {
		if limit := q.PerMetric(name); limit > 0 {
			fullest = max(fullest, n/q.Slots.Share()/float64(limit))
		}
	}
	return fullest
}

func (e *engine) seriesByMetric(ctx context.Context, slots *SlotSet) (map[string]float64, error) {
	ix, err := e.db.Head().Index()
	if err != nil {
		return nil, err
	}
	defer ix.Close()
	names, err := ix.LabelValues(ctx, model.MetricNameLabel, nil)
	if err != nil {
		return nil, err
	}
	counted := e.counter.countOnce(slots)
	series := make(map[string]float64, len(names))
	for _, name := range names {
		if n := e.counter.metricAmong(name, counted); n > 0 {
			series[name] = n
		}
	}
	return series, nil
}
