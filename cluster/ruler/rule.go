package ruler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
)

const (
	// maxAlertBytes limits the text that the templates of one alert may produce.
	maxAlertBytes = 4 << 20
	// A rule is slow if it reads further back than maxFastReach, or has twice in a row taken longer than maxFastRun.
	maxFastReach = 6 * time.Hour
	maxFastRun   = time.Second
)

// A rule is a recording or alerting rule with its state.
type rule struct {
	rules.Rule
	alerting *rules.AlertingRule // nil for a recording rule
	spec     rulefmt.Rule
	cost     rulefile.Cost
	invalid  error // why this release refuses the rule's templates
	// readsSamples is true if the expression has a selector, and readsHistory if that may need the bucket.
	readsSamples, readsHistory bool
	ruleState
}

// ruleState outlasts a change of the rule's file.
type ruleState struct {
	held *holding
	// series holds the series of the last successful evaluation, by hash.
	series map[uint64]labels.Labels
	// restored holds the ActiveAt of the previous owner's alerts, by the hash of their ALERTS_FOR_STATE series, until
	// the first successful evaluation.
	restored map[uint64]time.Time
	// isNew is true for an alerting rule that has not looked for stored alerts yet.
	isNew bool
	// previous holds the last results of an alerting rule's expression, of which heldAlerts were held.
	previous   []result
	heldAlerts int
	slowRuns   int
	// aheadUntil is the last evaluation that a deferrable rule has finished while others of its group were waiting.
	aheadUntil time.Time

	// worker.mu guards the remaining fields.
	warning     string
	succeededAt time.Time
	firing      []*rules.Alert // copies of the alerts that Alertmanager should consider to be firing
}

// A step is one evaluation of a group.
type step struct {
	at time.Time
	// sampleTime is the time of the queries and their results.
	sampleTime time.Time
}

// An evaluation is one attempt to evaluate a rule. Each of its queries runs only once, so that repeated calls of
// Rule.Eval agree.
type evaluation struct {
	*worker
	rule  *rule
	step  step
	began time.Time
	hold  hold

	results    map[instantQuery]promql.Vector
	reserved   int64 // bytes for the results and the expanded templates
	inputBytes int64 // largest input of a template, apart from its queries
	// failure is the first error that must fail the rule although a template has swallowed it.
	failure error

	samples promql.Vector
	warning string
	err     error
}

type instantQuery struct {
	text string
	at   int64
}

// evaluate evaluates a rule without writing its results. After ErrUnavailable, its state is unchanged.
func (w *worker) evaluate(ctx context.Context, r *rule, s step, replay bool) *evaluation {
	e := &evaluation{worker: w, rule: r, step: s, results: map[instantQuery]promql.Vector{}}
	admit := w.cfg.Admit
	if r.readsHistory || r.slowRuns > 1 {
		admit = w.cfg.AdmitSlow
	}
	done, err := admit(ctx, w.key.Tenant)
	if err != nil {
		e.err = fmt.Errorf("%w: %w", ErrUnavailable, err)
		return e
	}
	defer done()
	ctx, cancel := context.WithTimeoutCause(ctx, w.cfg.State().QuerySettings().Timeout, promql.ErrQueryTimeout("rule evaluation"))
	defer cancel()
	e.began = time.Now()
	held := r.held.bytes
	e.samples, e.err = e.run(ctx, replay)
	if e.err == nil && r.alerting != nil {
		e.rememberResults(replay)
	}
	r.heldAlerts = len(e.hold.results)
	e.results = nil
	if e.err == nil {
		held = vectorBytes(e.samples) + r.alertBytes() + vectorBytes(hold{results: r.previous}.samples())
	}
	r.held.set(held)
	r.SetEvaluationTimestamp(e.began)
	r.SetEvaluationDuration(time.Since(e.began))
	if time.Since(e.began) <= maxFastRun {
		r.slowRuns = 0
	} else if !errors.Is(e.err, ErrUnavailable) {
		r.slowRuns++
	}
	return e
}

// run survives a panic, because the next owner would panic too.
func (e *evaluation) run(ctx context.Context, replay bool) (samples promql.Vector, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			samples, err = nil, fmt.Errorf("the evaluation panicked: %v", cause)
		}
	}()
	r := e.rule
	if r.invalid != nil {
		return nil, r.invalid
	}
	if err := e.decideHold(ctx); err != nil {
		return nil, err
	}
	if r.cost.Queries { // a template's failed query could change an alert's labels, so try them on a copy first
		_, err := e.eval(ctx, e.group.newAlertingRule(r.spec), 0)
		if err := cmp.Or(e.failure, err); err != nil {
			return nil, err
		}
	}
	samples, err = e.evalHolding(ctx)
	if err == nil && len(r.restored) > 0 && r.alerting != nil {
		r.adoptRestored(e.group, e.step.at, replay, e.hold.alerts)
		samples, err = e.evalHolding(ctx)
	}
	clearedAlerts := isLimitError(err)
	if clearedAlerts {
		r.previous = nil
	}
	if (err == nil && !replay) || (clearedAlerts && !e.step.at.Before(e.last)) {
		r.restored = nil
	}
	return samples, err
}

// isLimitError reports whether Rule.Eval failed because of the group's limit. Prometheus v0.317.1 has no type for this error.
func isLimitError(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "exceeded limit")
}

// eval evaluates a rule on the results of its expression, and the held ones.
func (e *evaluation) eval(ctx context.Context, r rules.Rule, limit int) (promql.Vector, error) {
	results, err := e.query(ctx, e.rule.spec.Expr, e.step.sampleTime)
	if err != nil {
		return nil, err
	}
	return e.evalOn(ctx, r, append(slices.Clip(results), e.hold.samples()...), limit)
}

// evalOn calls Rule.Eval with the given results for its expression.
func (e *evaluation) evalOn(ctx context.Context, r rules.Rule, results promql.Vector, limit int) (promql.Vector, error) {
	e.reserved = vectorBytes(results)
	if r == e.rule.Rule {
		e.reserved += e.rule.alertBytes() // the former alerts may remain as resolved ones
	}
	if err := e.reserveOutput(results); err != nil {
		return nil, err
	}
	isFirst := true
	return r.Eval(ctx, e.step.at.Sub(e.step.sampleTime), e.step.at, func(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
		if !isFirst {
			return e.templateQuery(ctx, text, at)
		}
		isFirst = false
		return results, nil
	}, e.group.externalURL, limit)
}

func (e *evaluation) query(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
	key := instantQuery{text, at.UnixMilli()}
	if result, known := e.results[key]; known {
		return result, nil
	}
	result, warning, err := e.inputReader().Instant(ctx, e.key.Tenant, text, at, e.outbox.unwritten())
	if err != nil {
		return nil, err
	}
	e.results[key] = result
	e.warning = cmp.Or(e.warning, warning)
	return result, e.reserve(int64(len(text)) + vectorBytes(result))
}

// reserveOutput reserves the memory for the series or alerts that follow from the expression's results.
func (e *evaluation) reserveOutput(results promql.Vector) error {
	r := e.rule
	bytes := int64(len(results)) * (int64(len(r.Name())) + int64(r.Labels().ByteSize()))
	if r.alerting == nil || len(results) == 0 {
		return e.reserve(bytes)
	}
	options := e.group.options
	external := int64(labels.FromMap(options.ExternalLabels).ByteSize()) + int64(len(options.ExternalURL))
	for _, s := range results {
		input := external + rulefile.InputBytes(s)
		if err := e.checkTemplateInput(input, r.cost.RangesLabels, s.Metric.Len()); err != nil {
			return err
		}
		e.inputBytes = max(e.inputBytes, input)
		bytes += alertOverhead + 2*sampleBytes(s) + r.cost.Bytes(input)
	}
	return e.reserve(bytes)
}

// templateQuery runs a query of a template. As in Prometheus, its error usually becomes the template's text.
func (e *evaluation) templateQuery(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
	if e.failure != nil {
		return nil, e.failure
	}
	result, err := e.query(ctx, text, at)
	if errors.Is(err, ErrUnavailable) || err != nil && ctx.Err() != nil {
		e.failure = err
	}
	if err != nil {
		return nil, err
	}
	input := e.inputBytes
	for _, s := range result {
		input += rulefile.InputBytes(s)
	}
	if err := e.checkTemplateInput(input, e.rule.cost.RangesQuery, len(result)); err != nil {
		return nil, err
	}
	return slices.Clone(result), e.reserve(e.rule.cost.Bytes(input))
}

func (e *evaluation) checkTemplateInput(bytes int64, ranges bool, items int) error {
	if ranges && items > rulefile.MaxRangeItems {
		return fmt.Errorf("a template would range over %d items, the limit is %d: select fewer series or labels", items, rulefile.MaxRangeItems)
	}
	if size := e.rule.cost.Bytes(bytes); size > maxAlertBytes {
		return fmt.Errorf("the templates could produce %d bytes for one alert, the limit is %d: shorten them, or select fewer series or labels", size, maxAlertBytes)
	}
	return nil
}

func (e *evaluation) reserve(bytes int64) error {
	e.reserved += bytes
	err := e.rule.held.reserve(e.reserved)
	e.failure = cmp.Or(e.failure, err)
	return err
}

// alertBytes returns the memory of the rule's alerts, including the resolved ones that it still has.
func (r *rule) alertBytes() (bytes int64) {
	if r.alerting != nil {
		r.alerting.ForEachActiveAlert(func(a *rules.Alert) {
			bytes += alertOverhead + int64(a.Labels.ByteSize()+a.Annotations.ByteSize())
		})
	}
	return bytes
}
