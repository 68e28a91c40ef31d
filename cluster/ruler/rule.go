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

// maxAlertBytes limits the text that the templates of one alert may produce.
const maxAlertBytes = 4 << 20

// A rule is a recording or alerting rule with its state.
type rule struct {
	rules.Rule
	alerting *rules.AlertingRule // nil for a recording rule
	spec     rulefmt.Rule
	cost     rulefile.Cost
	invalid  error // why this release refuses the rule's templates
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
	rule *rule
	step step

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
	done, err := w.cfg.Admit(ctx, w.key.Tenant)
	if err != nil {
		e.err = fmt.Errorf("%w: %w", ErrUnavailable, err)
		return e
	}
	defer done()
	ctx, cancel := context.WithTimeoutCause(ctx, w.cfg.State().QuerySettings().Timeout, promql.ErrQueryTimeout("rule evaluation"))
	defer cancel()
	began, held := time.Now(), r.held.bytes
	e.samples, e.err = e.run(ctx, replay)
	e.results = nil
	if e.err == nil {
		held = vectorBytes(e.samples) + r.alertBytes()
	}
	r.held.set(held)
	r.SetEvaluationTimestamp(began)
	r.SetEvaluationDuration(time.Since(began))
	return e
}

func (e *evaluation) run(ctx context.Context, replay bool) (promql.Vector, error) {
	r := e.rule
	if r.invalid != nil {
		return nil, r.invalid
	}
	if r.cost.Queries { // a template's failed query could change an alert's labels, so try them on a copy first
		_, err := e.eval(ctx, e.group.newAlertingRule(r.spec), 0)
		if err := cmp.Or(e.failure, err); err != nil {
			return nil, err
		}
	}
	samples, err := e.eval(ctx, r.Rule, e.group.Spec.Limit)
	if err == nil && len(r.restored) > 0 && r.alerting != nil {
		r.adoptRestored(e.group, e.step.at, replay)
		samples, err = e.eval(ctx, r.Rule, e.group.Spec.Limit)
	}
	clearedAlerts := isLimitError(err)
	if (err == nil && !replay) || (clearedAlerts && !e.step.at.Before(e.last)) {
		r.restored = nil
	}
	return samples, err
}

// isLimitError reports whether Rule.Eval failed because of the group's limit. Prometheus v0.316.0 has no type for this error.
func isLimitError(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "exceeded limit")
}

// eval calls Rule.Eval. A panic must not stop the node, because the next owner would panic too.
func (e *evaluation) eval(ctx context.Context, r rules.Rule, limit int) (samples promql.Vector, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("the evaluation panicked: %v", cause)
		}
	}()
	e.reserved = 0
	query := e.ruleQuery
	return r.Eval(ctx, e.step.at.Sub(e.step.sampleTime), e.step.at, func(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
		current := query
		query = e.templateQuery // only the first query is the rule's expression
		return current(ctx, text, at)
	}, e.group.externalURL, limit)
}

func (e *evaluation) query(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
	key := instantQuery{text, at.UnixMilli()}
	if result, known := e.results[key]; known {
		return result, nil
	}
	result, warning, err := e.cfg.Reader.Instant(ctx, e.key.Tenant, text, at)
	if err != nil {
		return nil, err
	}
	e.results[key] = result
	e.warning = cmp.Or(e.warning, warning)
	return result, e.reserve(int64(len(text)) + vectorBytes(result))
}

// ruleQuery runs the rule's expression, and reserves the memory for the series or alerts that follow from it.
func (e *evaluation) ruleQuery(ctx context.Context, text string, at time.Time) (promql.Vector, error) {
	result, err := e.query(ctx, text, at)
	if err != nil {
		return nil, err
	}
	r := e.rule
	bytes := int64(len(result)) * (int64(len(r.Name())) + int64(r.Labels().ByteSize()))
	if r.alerting == nil || len(result) == 0 {
		return result, e.reserve(bytes)
	}
	options := e.group.options
	external := int64(labels.FromMap(options.ExternalLabels).ByteSize()) + int64(len(options.ExternalURL))
	for _, s := range result {
		input := external + rulefile.InputBytes(s)
		if err := e.checkTemplateInput(input, r.cost.RangesLabels, s.Metric.Len()); err != nil {
			return nil, err
		}
		e.inputBytes = max(e.inputBytes, input)
		bytes += alertOverhead + 2*sampleBytes(s) + r.cost.Bytes(input)
	}
	return result, e.reserve(bytes + r.alertBytes()) // the former alerts may remain as resolved ones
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
