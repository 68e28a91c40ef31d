package ruler

import (
	"context"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
)

// adoptMoved lets new alerting rules continue the alerts with the same labels that are still active in the stored
// series. So a rule keeps its alerts when it moves to another group or namespace, in one change or in two.
func (w *worker) adoptMoved(ctx context.Context) error {
	g := w.group
	added := slices.DeleteFunc(slices.Clone(g.rules), func(r *rule) bool { return !r.isNew })
	if len(added) == 0 {
		return nil
	}
	from := w.last.Add(-g.QueryOffset() - g.Interval() - lookback)
	err := w.persist(ctx, func(ctx context.Context) error {
		return w.onlyUnavailable(w.readAlertSeries(ctx, added, from, w.cfg.Now(), func(t int64) bool { return t >= from.UnixMilli() }))
	})
	if err != nil {
		return err
	}
	steps := g.stepsBetween(w.last.Add(-g.Interval()-MaxCatchUp), w.last)
	moved := slices.DeleteFunc(slices.Clone(added), func(r *rule) bool { return len(r.restored) == 0 })
	results, err := w.evaluateAll(ctx, moved, func(r *rule) *evaluation { return w.replayRule(ctx, r, steps) })
	if err != nil {
		return err
	}
	for _, e := range results { // rules in other groups may have the same name, and their series must not be ended
		own := hashesOf(e.samples)
		maps.DeleteFunc(e.rule.series, func(hash uint64, _ labels.Labels) bool { return !own[hash] })
		w.finish(e, e.rule.series)
	}
	for _, r := range added {
		r.isNew = false
		if !slices.Contains(moved, r) {
			r.series = nil
		}
	}
	w.rememberFiring(moved)
	return nil
}
