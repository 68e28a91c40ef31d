package tsdb

import (
	"context"
	"fmt"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// The counts per metric are not stored. After a crash, the WAL replay restores them with the head's series, so every
// acknowledged series keeps its place. A replica that was down accepts the series that it has missed like new series, and
// repair fetches the samples that it refuses.

// isMetricFull reports whether the metric of a new series has reached its limit. The check has a margin, because a limit
// per metric is often too small for an even spread over the slots.
func (e *engine) isMetricFull(q Quota, raw string, replicated, isInHead bool) bool {
	if q.PerMetric == nil || !canonical(raw) { // the append refuses invalid labels
		return false
	}
	name := viewString(raw).Get(model.MetricNameLabel)
	limit := q.PerMetric(name)
	if limit == 0 {
		return false
	}
	most := q.limit(limit, true, replicated)
	counted, refused, isExact := e.counter.metricIn(name, q.Slots)
	if !isExact && isFull(counted, refused, most, isInHead) {
		e.countOutside(name, q.Slots)
		counted, refused, _ = e.counter.metricIn(name, q.Slots)
	}
	return isFull(counted, refused, most, isInHead)
}

// metricIn returns upper bounds for a metric's counted and refused series in the slot set, and whether both are exact.
func (c *seriesCounter) metricIn(name string, p *SlotSet) (counted, refused float64, isExact bool) {
	metric := hashMetric(name)
	c.mu.Lock()
	defer c.mu.Unlock()
	counted, isCountedExact := c.atMost(metric, p)
	refused, isRefusedExact := c.refused.atMost(metric, p)
	return counted, refused, isCountedExact && isRefusedExact
}

// countOutside makes metricIn exact for a metric, until the slot set changes. After a move, the head also has series of
// other slots. The caller holds the writing lock.
func (e *engine) countOutside(name string, p *SlotSet) {
	ix, err := e.db.Head().Index()
	if err != nil { // the bound stays
		return
	}
	defer ix.Close()
	refs, err := ix.Postings(context.Background(), model.MetricNameLabel, name)
	if err != nil {
		return
	}
	c := e.counter
	var outside, refusedOutside int32
	var builder labels.ScratchBuilder
	for refs.Next() {
		if ix.Series(refs.At(), &builder, nil) != nil || p.has(c.keyOf(builder.Labels().Hash())) {
			continue
		}
		if !c.isUncounted(refs.At()) {
			outside++
		} else if c.isRefused(refs.At()) {
			refusedOutside++
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.in(p)
	c.outside[hashMetric(name)] = outside
	c.refused.in(p)
	c.refused.outside[hashMetric(name)] = refusedOutside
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
