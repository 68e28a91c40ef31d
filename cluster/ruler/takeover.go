package ruler

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
)

const (
	// usualFailover is the longest delay, in multiples of Timing.Fresh, that does not indicate an outage of the cluster.
	usualFailover = 10
	// maxSuccessSearch limits the time that a takeover spends on earlier evaluations of failing rules.
	maxSuccessSearch = 5 * time.Second
)

// takeOver restores the state that the group had after its last finished evaluation.
func (w *worker) takeOver(ctx context.Context) error {
	began := w.cfg.Now()
	w.update(func(p *progress) { p.due = began })
	var h history
	read := func(ctx context.Context) (err error) {
		h, err = w.readHistory(ctx, began)
		if err == nil && len(h.steps) > 0 {
			err = w.readAlerts(ctx, h.steps)
		}
		return w.onlyUnavailable(err)
	}
	err := w.confirm(ctx)
	if err == nil {
		err = read(ctx)
	}
	if err := w.retry(ctx, err, read); err != nil {
		return err
	}
	w.update(func(p *progress) { p.waitsFor = "" })
	w.storedUntil = w.group.after(began)
	w.waiting = waiting{}
	steps := h.steps
	if len(steps) == 0 {
		w.last = began
		w.joinWaiting()
		w.reportIncident() // without a checkpoint, only the lag shows a backfill where the group begins
		return nil
	}
	w.last = steps[len(steps)-1].at
	due := w.group.after(w.last)
	outage := w.cfg.Now().Sub(due) - usualFailover*w.cfg.Timing.Fresh
	if err := w.replayHistory(ctx, h); err != nil {
		w.last = time.Time{}
		return err
	}
	w.update(func(p *progress) { p.due = due })
	w.metrics.takeovers.Inc()
	if w.isUnwrittenSince(due) {
		outage = 0
	}
	return w.awaitBacklogs(ctx, min(outage, w.remainingBacklogWait()))
}

// replayHistory replays each rule at its own last evaluation.
func (w *worker) replayHistory(ctx context.Context, h history) error {
	if h.complete == len(h.steps) {
		return w.replay(ctx, w.group.rules, h.steps)
	}
	w.waitAfter(h.steps[h.complete].at.Add(-time.Millisecond))
	if err := w.replay(ctx, w.inScope(w.group.rules, urgentRules), h.steps); err != nil || h.complete == 0 {
		return err
	}
	return w.replay(ctx, w.inScope(w.group.rules, deferrableRules), h.steps[:h.complete])
}

// onlyUnavailable drops an error that a retry would not resolve, so that the group continues with less state.
func (w *worker) onlyUnavailable(err error) error {
	if err == nil || errors.Is(err, ErrUnavailable) {
		return err
	}
	w.log.Warn("failed to read the stored state of a rule group, continuing without it", "err", err)
	return nil
}

// readAlerts reads which alerts were active after the last of the steps. It uses only the samples of these steps,
// because senders and other groups may write the same series.
func (w *worker) readAlerts(ctx context.Context, steps []step) error {
	last := steps[len(steps)-1]
	times := map[int64]bool{}
	for _, s := range stepsSince(steps, last.at.Add(-MaxCatchUp)) { // a failing rule keeps its alerts without writing them
		times[s.sampleTime.UnixMilli()] = true
	}
	return w.readAlertSeries(ctx, w.group.rules, last.sampleTime.Add(-MaxCatchUp), last.sampleTime, func(t int64) bool { return times[t] })
}

// readAlertSeries restores the alerts of some rules from the newest sample of each series that counts.
func (w *worker) readAlertSeries(ctx context.Context, batch []*rule, from, to time.Time, counts func(t int64) bool) error {
	byName := map[string]map[uint64]time.Time{}
	for _, r := range batch {
		if r.alerting != nil {
			if byName[r.Name()] == nil {
				byName[r.Name()] = map[uint64]time.Time{}
			}
			r.restored, r.series = byName[r.Name()], map[uint64]labels.Labels{}
		}
	}
	if len(byName) == 0 {
		return nil
	}
	return w.cfg.Reader.Select(ctx, w.key.Tenant, from.UnixMilli(), to.UnixMilli(), func(series storage.Series) error {
		var newest promql.Sample
		err := eachSample(series, func(s promql.Sample) {
			if counts(s.T) {
				newest = s
			}
		})
		ls := series.Labels()
		if r := writerOf(batch, ls); r != nil && counts(newest.T) {
			r.restoreSeries(w.group, ls, newest)
		}
		return err
	}, oneOf(model.MetricNameLabel, alertsMetric, forStateMetric), oneOf(labels.AlertName, slices.Collect(maps.Keys(byName))...))
}

// writerOf returns the last alerting rule that may have written a series, or nil. If an earlier rule still returns the
// series, its sample wins over the stale marker.
func writerOf(batch []*rule, series labels.Labels) *rule {
	name := series.Get(labels.AlertName)
	for _, r := range slices.Backward(batch) {
		if r.alerting == nil || r.Name() != name {
			continue
		}
		fits := true
		r.Labels().Range(func(l labels.Label) {
			overwritten := l.Name == labels.AlertName || l.Name == "alertstate"
			fits = fits && (overwritten || strings.Contains(l.Value, "{{") || series.Get(l.Name) == l.Value)
		})
		if fits {
			return r
		}
	}
	return nil
}

// restoreSeries notes the newest sample of an alert's series. The replay may not return the series, because of late
// samples or an error, but it still needs its stale marker.
func (r *rule) restoreSeries(g *group, series labels.Labels, newest promql.Sample) {
	hash := series.Hash()
	if isStale(newest) {
		delete(r.series, hash)
		delete(r.restored, hash)
		return
	}
	r.series[hash] = series.Copy()
	if series.Get(model.MetricNameLabel) == forStateMetric {
		r.restored[hash] = g.withFraction(time.Unix(int64(newest.F), 0).UTC())
	}
}

// withFraction returns the evaluation time within the given second, if there is one.
func (g *group) withFraction(second time.Time) time.Time {
	if at := g.after(second.Add(-time.Millisecond)); at.Sub(second) < time.Second {
		return at
	}
	return second
}

// stepsSince returns the steps after the given time, and the one before them.
func stepsSince(steps []step, since time.Time) []step {
	for len(steps) > 1 && !steps[1].at.After(since) {
		steps = steps[1:]
	}
	return steps
}

// replay evaluates the last step again without writing, to find the rules' series and alerts.
func (w *worker) replay(ctx context.Context, batch []*rule, steps []step) error {
	deadline := time.Now().Add(maxSuccessSearch)
	results, err := w.evaluateAll(ctx, batch, func(r *rule) *evaluation {
		last := w.replayRule(ctx, r, steps)
		e := last
		// A failing rule still has the series and alerts of its last successful evaluation.
		for n := len(steps) - 1; n > 0 && e.err != nil && !errors.Is(e.err, ErrUnavailable); n-- {
			if w.last.Sub(e.step.at) > maxExtension || time.Now().After(deadline) {
				break
			}
			e = w.replayRule(ctx, r, steps[:n])
			if e.err == nil {
				w.finishReplay(e)
			}
		}
		return last
	})
	if err != nil {
		return err
	}
	for _, e := range results {
		w.finishReplay(e)
	}
	w.rememberFiring(batch)
	return nil
}

func (w *worker) finishReplay(e *evaluation) {
	var series map[uint64]labels.Labels
	if e.err == nil {
		series = map[uint64]labels.Labels{}
		maps.Copy(series, e.rule.series)
	}
	for _, s := range e.samples {
		series[s.Metric.Hash()] = s.Metric
	}
	e.rule.isNew = false
	w.finish(e, series)
}

func (w *worker) replayRule(ctx context.Context, r *rule, steps []step) *evaluation {
	last := steps[len(steps)-1]
	if r.alerting != nil && len(r.restored) == 0 {
		r.SetEvaluationTimestamp(last.at)
		return &evaluation{rule: r, step: last}
	}
	e := w.evaluate(ctx, r, last, true)
	if r.alerting == nil || e.err != nil || r.hasAllRestored() {
		return e
	}
	// Some alerts are only held, or fire because of keep_firing_for, so the expression returned them at an earlier step.
	var earlier []step
	if r.spec.KeepFiringFor > 0 {
		earlier = stepsSince(steps, last.at.Add(-min(time.Duration(r.spec.KeepFiringFor), MaxCatchUp)))
	}
	if since := w.outstandingSince(last.at, lookback); !since.IsZero() {
		held := stepsSince(steps, since.Add(w.group.QueryOffset()))
		earlier = append(thinOut(held[:max(len(held)-len(earlier), 0)]), earlier...)
	}
	for _, s := range earlier {
		e = w.evaluate(ctx, r, s, true)
		if errors.Is(e.err, ErrUnavailable) {
			break
		}
	}
	return e
}

// restoredAt returns since when the previous owner had an alert.
func (r *rule) restoredAt(a *rules.Alert) (activeAt time.Time, found bool) {
	activeAt, found = r.restored[r.forStateHash(a)]
	return activeAt, found
}

// seriesOf returns the labels of one of an alert's series.
func (r *rule) seriesOf(a *rules.Alert, metric string) *labels.Builder {
	series := labels.NewBuilder(r.Labels()) // like Prometheus, which keeps a template whose result is empty
	a.Labels.Range(func(l labels.Label) { series.Set(l.Name, l.Value) })
	return series.Set(model.MetricNameLabel, metric)
}

func (r *rule) forStateHash(a *rules.Alert) uint64 {
	return r.seriesOf(a, forStateMetric).Labels().Hash()
}

// wasPending reports whether the last evaluation has stored an alert as pending.
func (r *rule) wasPending(a *rules.Alert) bool {
	_, found := r.series[r.seriesOf(a, alertsMetric).Set("alertstate", rules.StatePending.String()).Labels().Hash()]
	return found
}

func (r *rule) hasAllRestored() bool {
	count := 0
	r.alerting.ForEachActiveAlert(func(a *rules.Alert) {
		if _, found := r.restoredAt(a); found && a.State != rules.StateInactive {
			count++
		}
	})
	return count == len(r.restored)
}

// adoptRestored gives the alerts of an evaluation the times that the previous owner had. An alert that only the replay
// has, because of late samples or a changed rule, starts with the next evaluation.
func (r *rule) adoptRestored(g *group, at time.Time, replay bool, held map[uint64]bool) {
	hold := time.Duration(r.spec.For)
	r.alerting.ForEachActiveAlert(func(a *rules.Alert) {
		activeAt, found := r.restoredAt(a)
		if a.State == rules.StateInactive || !found && !replay {
			return
		}
		if !found {
			activeAt = g.after(at)
		}
		a.ActiveAt, a.State, a.FiredAt = activeAt, rules.StatePending, time.Time{}
		if at.Sub(activeAt) >= hold && (!held[a.Labels.Hash()] || !r.wasPending(a)) {
			a.State, a.FiredAt = rules.StateFiring, g.after(activeAt.Add(hold-time.Millisecond))
		}
	})
}
