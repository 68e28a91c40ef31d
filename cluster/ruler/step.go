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

// runStep evaluates all rules at one time, and writes their results.
func (w *worker) runStep(ctx context.Context, s step) error {
	g := w.group
	out := &output{at: s.sampleTime.UnixMilli(), seen: map[uint64]promql.Sample{}}
	for _, batch := range g.batches {
		if err := w.runBatch(ctx, batch, s, out); err != nil {
			return err
		}
	}
	for _, ls := range g.ended {
		out.add(nil, staleMarker(ls, out.at))
	}
	if _, err := w.writeResults(ctx, out.samples); err != nil {
		return err
	}
	g.ended = nil
	if g.after(s.at).After(w.cfg.Now()) {
		w.notify(s.at)
	} else if w.behindSince.IsZero() {
		w.behindSince = time.Now()
	}
	refused, err := w.write(ctx, promql.Vector{w.checkpoint(s)}, true)
	if refused[0] != nil {
		w.log.Warn("rule group checkpoint refused", "err", refused[0])
	}
	return err
}

func (w *worker) runBatch(ctx context.Context, batch []*rule, s step, out *output) error {
	results, err := w.evaluateAll(ctx, batch, func(r *rule) *evaluation { return w.evaluate(ctx, r, s, false) })
	if err != nil {
		return err
	}
	series := map[*evaluation]map[uint64]labels.Labels{}
	for _, e := range results {
		if e.err == nil {
			series[e] = out.addResults(e)
		}
	}
	if w.mayBeStored {
		if err := w.reuseStored(ctx, out.samples, out.at); err != nil {
			return err
		}
		out.keepUnended(series)
	}
	refused, err := w.writeResults(ctx, out.samples)
	if err != nil {
		return err
	}
	for i, reason := range refused {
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

// write retries samples until a quorum has stored or refused each.
func (w *worker) write(ctx context.Context, samples promql.Vector, exempt bool) (refused map[int]error, err error) {
	if len(samples) == 0 {
		return nil, nil
	}
	err = w.persist(ctx, func(ctx context.Context) (err error) {
		refused, err = w.cfg.Write(ctx, w.key.Tenant, w.key.Incarnation, samples, exempt)
		if err != nil {
			return fmt.Errorf("%w: write the results: %w", ErrUnavailable, err)
		}
		return nil
	})
	return refused, err
}

// persist runs an operation until its result is not ErrUnavailable.
func (w *worker) persist(ctx context.Context, try func(context.Context) error) error {
	if err := try(ctx); err != nil {
		return w.awaitRecovery(ctx, err, try)
	}
	return nil
}

// endSeries writes the stale markers of a deleted group. Like Prometheus, it first gives a renamed group two intervals
// to continue the series. It does not retry, because series also end after PromQL's lookback.
func (w *worker) endSeries(ctx context.Context) {
	const lookback = 5 * time.Minute
	g := w.group
	s := g.stepAt(w.cfg.Now())
	write := func(markers promql.Vector, exempt bool) {
		if _, err := w.cfg.Write(ctx, w.key.Tenant, w.key.Incarnation, markers, exempt); err != nil && ctx.Err() == nil {
			w.log.Warn("failed to write the stale markers of a deleted rule group", "err", err)
		}
	}
	write(promql.Vector{staleMarker(w.checkpointLabels(), s.at.UnixMilli()+1)}, true)
	out := &output{at: s.sampleTime.UnixMilli(), seen: map[uint64]promql.Sample{}}
	for _, r := range g.rules {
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
