package ruler

import (
	"context"
	"errors"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// CheckpointMetric has a sample at the time of each finished evaluation of a group. Its value is the timestamp of the
// evaluation's results, in seconds.
const CheckpointMetric = "muster_rule_group_evaluated"

const (
	// maxCheckpointAge is the longest outage after which a group continues, instead of starting anew.
	maxCheckpointAge = 25 * time.Hour
	// usualFailover is the longest delay, in multiples of Timing.Fresh, that does not indicate an outage of the cluster.
	usualFailover = 10
	// maxSuccessSearch limits the time that a takeover spends on earlier evaluations of failing rules.
	maxSuccessSearch = 5 * time.Second
)

func (w *worker) checkpointLabels() labels.Labels {
	return labels.FromStrings(model.MetricNameLabel, CheckpointMetric, "group", w.key.Group, "namespace", w.key.Namespace)
}

func (w *worker) checkpoint(s step) promql.Sample {
	return promql.Sample{Metric: w.checkpointLabels(), T: s.at.UnixMilli(), F: float64(s.sampleTime.UnixMilli()) / 1000}
}

// takeOver restores the state that the group had after its last finished evaluation.
func (w *worker) takeOver(ctx context.Context) error {
	began := w.cfg.Now()
	w.update(func(p *progress) { p.due = began })
	var steps []step
	read := func(ctx context.Context) (err error) {
		steps, err = w.readCheckpoints(ctx, began)
		if err == nil && len(steps) > 0 {
			err = w.readAlerts(ctx, steps)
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
	w.mayBeStored = true
	if len(steps) == 0 {
		w.last = began
		return nil
	}
	w.last = steps[len(steps)-1].at
	due := w.group.after(w.last)
	outage := w.cfg.Now().Sub(due) - usualFailover*w.cfg.Timing.Fresh
	if err := w.replay(ctx, steps); err != nil {
		w.last = time.Time{}
		return err
	}
	w.update(func(p *progress) { p.due = due })
	w.metrics.takeovers.Inc()
	return w.awaitBacklogs(ctx, min(outage, w.remainingBacklogWait()))
}

// remainingBacklogWait counts the longest wait from the end of an outage that this node has just seen. A node can lose
// its groups at that moment, and gets them back after a minute.
func (r *Ruler) remainingBacklogWait() time.Duration {
	const maxAbsence = 2 * time.Minute
	if at := r.failedAt.Load(); at != nil && time.Since(*at) < maxAbsence {
		return maxBacklogWait - time.Since(*at)
	}
	return maxBacklogWait
}

// onlyUnavailable drops an error that a retry would not resolve, so that the group continues with less state.
func (w *worker) onlyUnavailable(err error) error {
	if err == nil || errors.Is(err, ErrUnavailable) {
		return err
	}
	w.log.Warn("failed to read the stored state of a rule group, continuing without it", "err", err)
	return nil
}

// readCheckpoints returns the group's recent finished evaluations, oldest first. They cover more than an hour.
func (w *worker) readCheckpoints(ctx context.Context, began time.Time) (steps []step, err error) {
	own := w.checkpointLabels()
	var matchers []*labels.Matcher
	own.Range(func(l labels.Label) { matchers = append(matchers, oneOf(l.Name, l.Value)) })
	visit := func(series storage.Series) error {
		if !labels.Equal(series.Labels(), own) {
			return nil
		}
		steps = nil
		return eachSample(series, func(s promql.Sample) {
			if value.IsStaleNaN(s.F) { // the group was deleted
				steps = nil
			} else {
				steps = append(steps, step{time.UnixMilli(s.T).UTC(), time.UnixMilli(int64(math.Round(s.F * 1000))).UTC()})
			}
		})
	}
	since := func(age time.Duration) error {
		from := began.Add(-age).Add(-w.group.Interval())
		return w.cfg.Reader.Select(ctx, w.key.Tenant, from.UnixMilli(), w.cfg.Now().Add(maxSleep).UnixMilli(), visit, matchers...)
	}
	if err := since(MaxCatchUp); err != nil {
		return nil, err
	}
	keepsFiring := slices.ContainsFunc(w.group.rules, func(r *rule) bool { return r.spec.KeepFiringFor > 0 })
	if recent := steps; len(recent) == 0 || keepsFiring {
		_ = since(maxCheckpointAge) // unavailable old samples must not stop the group
		if len(steps) < len(recent) {
			steps = recent
		}
	}
	return steps, nil
}

// readAlerts reads which alerts were active after the last of the steps. It uses only the samples of these steps,
// because senders and other groups may write the same series.
func (w *worker) readAlerts(ctx context.Context, steps []step) error {
	last := steps[len(steps)-1]
	times := map[int64]bool{}
	for _, s := range stepsSince(steps, last.at.Add(-MaxCatchUp)) { // a failing rule keeps its alerts without writing them
		times[s.sampleTime.UnixMilli()] = true
	}
	byName := map[string]map[uint64]time.Time{}
	for _, r := range w.group.rules {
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
	return w.cfg.Reader.Select(ctx, w.key.Tenant, last.sampleTime.Add(-MaxCatchUp).UnixMilli(), last.sampleTime.UnixMilli(), func(series storage.Series) error {
		var newest promql.Sample
		err := eachSample(series, func(s promql.Sample) {
			if times[s.T] {
				newest = s
			}
		})
		ls := series.Labels()
		if r := w.group.writerOf(ls); r != nil && times[newest.T] {
			r.restoreSeries(w.group, ls, newest)
		}
		return err
	}, oneOf(model.MetricNameLabel, alertsMetric, forStateMetric), oneOf(labels.AlertName, slices.Collect(maps.Keys(byName))...))
}

// writerOf returns the last alerting rule that may have written a series, or nil. If an earlier rule still returns the
// series, its sample wins over the stale marker.
func (g *group) writerOf(series labels.Labels) *rule {
	name := series.Get(labels.AlertName)
	for _, r := range slices.Backward(g.rules) {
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
func (w *worker) replay(ctx context.Context, steps []step) error {
	deadline := time.Now().Add(maxSuccessSearch)
	results, err := w.evaluateAll(ctx, w.group.rules, func(r *rule) *evaluation {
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
	w.rememberFiring()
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
	w.finish(e, series)
}

func (w *worker) replayRule(ctx context.Context, r *rule, steps []step) *evaluation {
	last := steps[len(steps)-1]
	if r.alerting != nil && len(r.restored) == 0 {
		r.SetEvaluationTimestamp(last.at)
		return &evaluation{rule: r, step: last}
	}
	e := w.evaluate(ctx, r, last, true)
	if r.spec.KeepFiringFor == 0 || e.err != nil || r.hasAllRestored() {
		return e
	}
	// Some alerts fire only because of keep_firing_for, so the expression returned them at an earlier step.
	keep := min(time.Duration(r.spec.KeepFiringFor), MaxCatchUp)
	for _, s := range stepsSince(steps, last.at.Add(-keep)) {
		e = w.evaluate(ctx, r, s, true)
		if errors.Is(e.err, ErrUnavailable) {
			break
		}
	}
	return e
}

// restoredAt returns since when the previous owner had an alert.
func (r *rule) restoredAt(a *rules.Alert) (activeAt time.Time, found bool) {
	series := labels.NewBuilder(r.Labels()) // like Prometheus, which keeps a template whose result is empty
	a.Labels.Range(func(l labels.Label) { series.Set(l.Name, l.Value) })
	series.Set(model.MetricNameLabel, forStateMetric)
	activeAt, found = r.restored[series.Labels().Hash()]
	return activeAt, found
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
func (r *rule) adoptRestored(g *group, at time.Time, replay bool) {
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
		if at.Sub(activeAt) >= hold {
			a.State, a.FiredAt = rules.StateFiring, g.after(activeAt.Add(hold-time.Millisecond))
		}
	})
}

// reuseStored gives samples the values that are already stored for them. A second value could tie the replicas' vote.
func (w *worker) reuseStored(ctx context.Context, samples promql.Vector, at int64) error {
	if len(samples) == 0 {
		return nil
	}
	var stored map[uint64]promql.Sample
	err := w.persist(ctx, func(ctx context.Context) (err error) {
		stored, err = w.readStored(ctx, samples, at, at)
		return w.onlyUnavailable(err)
	})
	for i := range samples {
		if s, found := stored[samples[i].Metric.Hash()]; found {
			samples[i].F, samples[i].H = s.F, s.H
		}
	}
	return err
}

// readStored returns the last stored value in a time range for the series of the given samples, by their hash.
func (w *worker) readStored(ctx context.Context, of promql.Vector, mint, maxt int64) (map[uint64]promql.Sample, error) {
	names, wanted := map[string]bool{}, map[uint64]bool{}
	for _, s := range of {
		names[s.Metric.Get(model.MetricNameLabel)] = true
		wanted[s.Metric.Hash()] = true
	}
	stored := map[uint64]promql.Sample{}
	err := w.cfg.Reader.Select(ctx, w.key.Tenant, mint, maxt, func(series storage.Series) error {
		hash := series.Labels().Hash()
		if !wanted[hash] {
			return nil
		}
		return eachSample(series, func(s promql.Sample) {
			if mint <= s.T && s.T <= maxt {
				stored[hash] = s
			}
		})
	}, oneOf(model.MetricNameLabel, slices.Collect(maps.Keys(names))...))
	return stored, err
}

// oneOf returns a matcher for the given values, of which there must be at least one.
func oneOf(name string, values ...string) *labels.Matcher {
	if len(values) == 1 {
		return labels.MustNewMatcher(labels.MatchEqual, name, values[0])
	}
	quoted := make([]string, len(values))
	for i, v := range values {
		quoted[i] = regexp.QuoteMeta(strings.ToValidUTF8(v, ""))
	}
	return labels.MustNewMatcher(labels.MatchRegexp, name, strings.Join(quoted, "|"))
}

// eachSample visits the samples of a series, without their labels.
func eachSample(series storage.Series, visit func(promql.Sample)) error {
	it := series.Iterator(nil)
	for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
		var s promql.Sample
		if kind == chunkenc.ValFloat {
			s.T, s.F = it.At()
		} else {
			s.T, s.H = it.AtFloatHistogram(nil)
		}
		visit(s)
	}
	return it.Err()
}
