package ruler

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
)

// A pass evaluates the rules of one scope at one time.
type pass struct {
	step  step
	scope scope
	// ahead is set if only these deferrable rules have their inputs. Such a pass has no checkpoint, so the next owner
	// repeats it, and reuses the stored values.
	ahead []*rule
	out   *output
}

// includes reports whether the pass evaluates a rule of its scope.
func (p *pass) includes(r *rule) bool {
	if p.ahead != nil {
		return slices.Contains(p.ahead, r)
	}
	return p.scope != deferrableRules || r.aheadUntil.Before(p.step.at)
}

// runPasses evaluates passes with different rules together, and writes their results.
func (w *worker) runPasses(ctx context.Context, passes ...*pass) error {
	w.trimOutbox()
	w.outbox.spent = 0
	for _, p := range passes {
		p.out = &output{at: p.step.sampleTime.UnixMilli(), seen: map[uint64]promql.Sample{}}
	}
	for _, batch := range w.group.batches {
		if err := w.runBatch(ctx, batch, passes); err != nil {
			return err
		}
	}
	for _, p := range passes {
		w.endPass(ctx, p)
	}
	return ctx.Err()
}

func (w *worker) endPass(ctx context.Context, p *pass) {
	if p.ahead != nil {
		for _, r := range p.ahead {
			r.aheadUntil = p.step.at
		}
		return
	}
	if p.scope == deferrableRules {
		w.waiting.last = p.step.at
	} else {
		if w.isPresent(p.step) {
			w.notify(p.step.at)
		} else if w.behindSince.IsZero() {
			w.behindSince = time.Now()
		}
		for _, ls := range w.group.ended {
			p.out.add(nil, staleMarker(ls, p.out.at))
		}
		w.group.ended = nil
		w.store(ctx, &write{step: p.step, samples: p.out.samples})
	}
	w.store(ctx, w.checkpoint(p.step, p.scope))
}

// isPresent reports whether the alerts of a step are sent. A group that catches up sends only its final alerts, unless
// it is too slow to get there.
func (w *worker) isPresent(s step) bool {
	return w.group.after(s.at).After(w.cfg.Now()) || (w.overrun > 0 && w.cfg.Now().Sub(s.at) < maxOverrun && w.missed <= maxOwnDelay)
}

func (w *worker) runBatch(ctx context.Context, batch []*rule, passes []*pass) error {
	var selected []*rule
	passOf := map[*rule]*pass{}
	for _, p := range passes {
		for _, r := range w.inScope(batch, p.scope) {
			if p.includes(r) {
				selected = append(selected, r)
				passOf[r] = p
			}
		}
	}
	results, err := w.evaluateAll(ctx, selected, func(r *rule) *evaluation {
		e := w.evaluate(ctx, r, passOf[r].step, false)
		if e.err == nil && w.isPresent(e.step) {
			w.notifyOf(e.step.at, r)
		}
		return e
	})
	if err != nil {
		return err
	}
	for _, p := range passes {
		own := slices.DeleteFunc(slices.Clone(results), func(e *evaluation) bool { return passOf[e.rule] != p })
		if err := w.storeResults(ctx, p, own); err != nil {
			return err
		}
	}
	return nil
}

func (w *worker) storeResults(ctx context.Context, p *pass, results []*evaluation) error {
	s, out := p.step, p.out
	series := map[*evaluation]map[uint64]labels.Labels{}
	for _, e := range results {
		if e.err == nil {
			series[e] = out.addResults(e)
		}
	}
	if p.scope == deferrableRules || !s.at.After(w.storedUntil) { // a deferrable rule may have been urgent
		if err := w.reuseStored(ctx, out.samples, out.at); err != nil {
			return err
		}
		out.keepUnended(series)
	}
	for i, reason := range w.store(ctx, &write{step: s, samples: out.samples}) {
		if e := out.sources[i]; e != nil {
			e.err = cmp.Or(e.err, reason)
			delete(series[e], out.samples[i].Metric.Hash())
		}
	}
	out.samples, out.sources = nil, nil
	for _, e := range results {
		w.finish(e, series[e])
	}
	return nil
}

// finish records the outcome of a rule. The series are nil if its evaluation has failed.
func (w *worker) finish(e *evaluation, series map[uint64]labels.Labels) {
	r := e.rule
	health := rules.HealthGood
	if e.err != nil {
		health = rules.HealthBad
		w.metrics.failures.Inc()
		if r.LastError() == nil {
			w.log.Warn("rule evaluation failed", "rule", excerpt(r.Name()), "err", excerpt(e.err.Error()))
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	r.SetHealth(health)
	r.SetLastError(e.err)
	r.warning = e.warning
	if series != nil {
		r.series, r.succeededAt = series, e.step.at
	}
}

// output collects the samples of a step. As in a TSDB, the first sample of a series wins.
type output struct {
	at   int64
	seen map[uint64]promql.Sample
	// samples are not written yet. sources has the evaluation of each, or nil for a stale marker.
	samples promql.Vector
	sources []*evaluation
}

// add reports whether the series has the sample's value afterwards.
func (o *output) add(source *evaluation, s promql.Sample) bool {
	hash := s.Metric.Hash()
	if first, seen := o.seen[hash]; seen && labels.Equal(first.Metric, s.Metric) {
		if first.H != nil {
			return first.H.Equals(s.H)
		}
		return s.H == nil && math.Float64bits(first.F) == math.Float64bits(s.F)
	}
	o.seen[hash] = s
	o.samples = append(o.samples, s)
	o.sources = append(o.sources, source)
	return true
}

// addResults adds a rule's samples, and stale markers for the series that it no longer returns. It returns the
// current series.
func (o *output) addResults(e *evaluation) map[uint64]labels.Labels {
	series := make(map[uint64]labels.Labels, len(e.samples))
	for _, s := range e.samples {
		if o.add(e, s) {
			series[s.Metric.Hash()] = s.Metric
		} else if e.err == nil {
			e.err = fmt.Errorf("%w: an earlier rule of the group has written %s", storage.ErrDuplicateSampleForTimestamp, s.Metric)
		}
	}
	for hash, ls := range e.rule.series {
		if _, current := series[hash]; !current {
			o.add(nil, staleMarker(ls, o.at))
		}
	}
	return series
}

// keepUnended adds the series whose stale marker was replaced by a stored value, so that a later step ends them.
func (o *output) keepUnended(series map[*evaluation]map[uint64]labels.Labels) {
	for i, s := range o.samples {
		if o.sources[i] != nil || isStale(s) {
			continue
		}
		hash := s.Metric.Hash()
		for e, current := range series {
			if _, had := e.rule.series[hash]; had {
				current[hash] = s.Metric
			}
		}
	}
}

func isStale(s promql.Sample) bool {
	return value.IsStaleNaN(s.F) || s.H != nil && value.IsStaleNaN(s.H.Sum)
}

func staleMarker(ls labels.Labels, at int64) promql.Sample {
	return promql.Sample{Metric: ls, T: at, F: math.Float64frombits(value.StaleNaN)}
}

// endSeries writes the stale markers of a deleted group. Like Prometheus, it first gives a renamed group two intervals
// to continue the series. It does not retry, because series also end after PromQL's lookback.
func (w *worker) endSeries(ctx context.Context) {
	g := w.group
	s := g.stepAt(w.cfg.Now())
	write := func(markers promql.Vector, exempt bool) {
		if _, err := w.cfg.Write(ctx, w.key.Tenant, w.key.Incarnation, markers, exempt); err != nil && ctx.Err() == nil {
			w.log.Warn("failed to write the stale markers of a deleted rule group", "err", err)
		}
	}
	write(promql.Vector{staleMarker(w.key.checkpointLabels(CheckpointMetric), s.at.UnixMilli()+1)}, true)
	out := &output{at: s.sampleTime.UnixMilli(), seen: map[uint64]promql.Sample{}}
	current := g.rules
	if !w.waiting.last.IsZero() { // a renamed group continues the other series only later
		current = w.inScope(g.rules, urgentRules)
	}
	for _, r := range current {
		g.ended = slices.AppendSeq(g.ended, maps.Values(r.series))
	}
	for _, ls := range g.ended {
		out.add(nil, staleMarker(ls, out.at))
	}
	if len(out.samples) == 0 || sleep(ctx, 2*min(g.Interval(), lookback/2), nil) != nil {
		return
	}
	continued, err := w.readStored(ctx, out.samples, out.at, w.cfg.Now().UnixMilli())
	if err != nil {
		return
	}
	write(slices.DeleteFunc(out.samples, func(marker promql.Sample) bool {
		_, found := continued[marker.Metric.Hash()]
		return found
	}), false)
}
