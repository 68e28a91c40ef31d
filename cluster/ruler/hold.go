package ruler

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/cluster/arrivals"
)

// maxLookBacks limits the earlier times at which one evaluation repeats its query.
const maxLookBacks = 15

// A result is a sample of an alert's expression. It is held by returning it again while its series lack samples.
type result struct {
	promql.Sample
	// seenAt is the last evaluation whose query returned it, and lackedAt the last at which its series lacked samples.
	seenAt, lackedAt time.Time
	// firstAt is the first evaluation that returned it, or zero if that was on another node.
	firstAt time.Time
}

func (r result) isHeld() bool { return !r.lackedAt.IsZero() }

// outstandingSince returns the start of an incident because of which samples may be lacking at an evaluation, or zero.
// The incident's effects last for the given delay. It includes the periods that have led up to it.
func (w *worker) outstandingSince(at time.Time, delay time.Duration) (since time.Time) {
	type period struct {
		from, until time.Time
		limit       time.Duration
	}
	status, limit, o := w.arrivals(), w.maxSampleWait(), &w.outbox
	periods := []period{
		{status.Gap.From.Time(), status.Gap.Until.Time(), limit},
		{status.Deferred.From.Time(), status.Deferred.Until.Time(), limit},
		// If results cannot be written either, the outage is the cluster's own, which never resolves alerts.
		{o.failedFrom.Add(-w.group.Interval()), o.failedAt.Add(o.backlogWait()), maxExtension + w.group.Interval()},
	}
	slices.SortFunc(periods, func(a, b period) int { return b.from.Compare(a.from) })
	for _, p := range periods {
		end := p.until.Add(arrivals.MaxBackoff + delay)
		adjoins := !since.IsZero() && since.Before(end)
		if p.limit > 0 && at.Before(p.from.Add(p.limit)) && (at.Before(end) || adjoins) {
			since = p.from
		}
	}
	return since
}

func (w *worker) maxSampleWait() time.Duration {
	st := w.cfg.State()
	return st.RuleOptions(st.Tenant(w.key.Tenant)).MaxSampleWait
}

// A hold is the decision about one evaluation's alerts.
type hold struct {
	results []result
	// alerts holds the label hashes of the alerts that only held results keep active.
	alerts map[uint64]bool
	// restarts holds new start times for alerts whose expression was false in the backlog.
	restarts map[uint64]time.Time
}

func (h hold) samples() (all promql.Vector) {
	for _, r := range h.results {
		all = append(all, r.Sample)
	}
	return all
}

// decideHold sets e.hold. It does not change the rule.
func (e *evaluation) decideHold(ctx context.Context) error {
	r := e.rule
	if len(r.previous) == 0 || e.outstandingSince(e.step.at, lookback).IsZero() {
		return nil
	}
	inputs, delay := e.dependencies().inputsOf(r.spec.Expr, e.key)
	x := expectation{since: e.outstandingSince(e.step.at, delay+e.group.QueryOffset()), at: e.step.sampleTime, now: e.cfg.Now()}
	if len(inputs) == 0 || x.since.IsZero() {
		return nil
	}
	held, err := e.findHeld(ctx, x, inputs, delay)
	if err != nil {
		return err
	}
	current, err := e.query(ctx, r.spec.Expr, x.at)
	if err != nil {
		return err
	}
	if err := e.holdAlerts(ctx, held, current); err != nil {
		return err
	}
	if delay > 0 { // recording rules have not seen the backlog
		return nil
	}
	return e.findRestarts(ctx, x, inputs, current)
}

// missingAt returns the results that the expression does not return at the given time.
func (e *evaluation) missingAt(ctx context.Context, at time.Time, results []result) ([]result, error) {
	samples, err := e.query(ctx, e.rule.spec.Expr, at)
	found := hashesOf(samples)
	return slices.DeleteFunc(slices.Clone(results), func(r result) bool { return found[r.Metric.Hash()] }), err
}

func hashesOf(samples promql.Vector) map[uint64]bool {
	hashes := make(map[uint64]bool, len(samples))
	for _, s := range samples {
		hashes[s.Metric.Hash()] = true
	}
	return hashes
}

// findHeld returns the previous results that have vanished for lack of samples.
func (e *evaluation) findHeld(ctx context.Context, x expectation, inputs []selector, delay time.Duration) (held []result, err error) {
	vanished, err := e.missingAt(ctx, x.at, e.rule.previous)
	if err != nil || len(vanished) == 0 {
		return nil, err
	}
	excepted := e.findExcepted(ctx)
	if !slices.ContainsFunc(vanished, func(r result) bool { return !excepted[r.Metric.Hash()] }) {
		clear(e.results) // the backlog may have arrived after the query
		return nil, nil
	}
	lacking, unknown := e.findLacking(ctx, x, inputs, hold{results: vanished}.samples()) // in doubt, results are held
	gap := e.arrivals().Gap
	gapIsRecorded := delay > 0 && gap.From.Time().Before(x.at) && gap.Lasts(e.step.at.Add(-delay))
	lastResults := map[model.Time]map[uint64]bool{}
	for _, r := range vanished {
		last, lacks := lacking[r.Metric.Hash()]
		switch {
		case excepted[r.Metric.Hash()], lacks && e.isDisproved(ctx, r, last, lastResults):
			continue
		case lacks || unknown != nil:
			r.lackedAt = e.step.at
		case gapIsRecorded && !r.isHeld():
			r.lackedAt = min(gap.Until, model.Time(e.step.at.UnixMilli())).Time()
		case e.step.at.Sub(r.lackedAt) > delay:
			continue
		}
		held = append(held, r)
	}
	if len(held) == len(vanished) {
		return held, nil
	}
	clear(e.results) // the backlog may have arrived after the query
	return e.missingAt(ctx, x.at, held)
}

// findExcepted returns the hashes of the results that the expression would have without its exceptions, if it has any.
func (e *evaluation) findExcepted(ctx context.Context) map[uint64]bool {
	whole, err := expressions.ParseExpr(e.rule.spec.Expr)
	if err != nil {
		return nil
	}
	core := e.dependencies().withoutExceptions(whole)
	if core == whole {
		return nil
	}
	samples, _, _ := e.inputReader().Instant(ctx, e.key.Tenant, core.String(), e.step.sampleTime, e.outbox.unwritten()) // in doubt, results are held
	return hashesOf(samples)
}

// isDisproved reports whether the last samples before a gap have already ended a result, or whether only the gap has
// made it pending. It caches the expression's results by their time.
func (e *evaluation) isDisproved(ctx context.Context, r result, last model.Time, cache map[model.Time]map[uint64]bool) bool {
	unseen := last.Time().After(e.group.stepAt(r.seenAt).sampleTime)
	pendingSinceGap := e.group.stepAt(r.firstAt).sampleTime.After(last.Time()) && r.seenAt.Sub(r.firstAt) < time.Duration(e.rule.spec.For)
	if r.isHeld() || (!unseen && !pendingSinceGap) {
		return false
	}
	if _, cached := cache[last]; !cached && len(cache) < maxLookBacks {
		cache[last], _ = e.lookBack(ctx, last.Time()) // in doubt, the result is held
	}
	return cache[last] != nil && !cache[last][r.Metric.Hash()]
}

// lookBack returns the hashes of the expression's results at an earlier time. A slow rule has no time for that.
func (e *evaluation) lookBack(ctx context.Context, at time.Time) (hashes map[uint64]bool, ok bool) {
	if time.Since(e.began) > maxSearch {
		return nil, false
	}
	samples, _, err := e.inputReader().Instant(ctx, e.key.Tenant, e.rule.spec.Expr, at, e.outbox.unwritten())
	if err != nil {
		return nil, false
	}
	return hashesOf(samples), true
}

// holdAlerts holds the results that cannot fail the rule, by a second alert with the same labels or by its limit.
func (e *evaluation) holdAlerts(ctx context.Context, held []result, current promql.Vector) error {
	if len(held) == 0 {
		return nil
	}
	taken, err := e.alertsOf(ctx, current)
	if err != nil {
		return err
	}
	e.hold.alerts = map[uint64]bool{}
	for _, r := range held {
		alerts, err := e.alertsOf(ctx, promql.Vector{r.Sample})
		if err != nil {
			return err
		}
		for hash := range alerts {
			if limit := e.group.Spec.Limit; !taken[hash] && (limit <= 0 || len(taken) < limit) {
				taken[hash] = true
				e.hold.alerts[hash] = true
				e.hold.results = append(e.hold.results, r)
			}
		}
	}
	return nil
}

// alertsOf returns the label hashes of the alerts that follow from the given results.
func (e *evaluation) alertsOf(ctx context.Context, results promql.Vector) (map[uint64]bool, error) {
	spec := e.rule.spec
	spec.Annotations = nil
	scratch := e.group.newAlertingRule(spec)
	_, err := e.evalOn(ctx, scratch, results, 0)
	hashes := map[uint64]bool{}
	scratch.ForEachActiveAlert(func(a *rules.Alert) { hashes[a.Labels.Hash()] = true })
	return hashes, err
}

// findRestarts checks the held results that have returned against the backlog. If the expression was false meanwhile,
// a pending alert must start again.
func (e *evaluation) findRestarts(ctx context.Context, x expectation, inputs []selector, current promql.Vector) error {
	isCurrent := hashesOf(current)
	returned := slices.DeleteFunc(slices.Clone(e.rule.previous), func(r result) bool { return !r.isHeld() || !isCurrent[r.Metric.Hash()] })
	if len(returned) == 0 || !slices.ContainsFunc(e.rule.alerting.ActiveAlerts(), isPending) {
		return nil
	}
	e.hold.restarts = map[uint64]time.Time{}
	for _, s := range thinOut(e.group.stepsBetween(x.since, e.step.at.Add(-time.Millisecond))) {
		found, ok := e.lookBack(ctx, s.sampleTime)
		missing := slices.DeleteFunc(hold{results: returned}.samples(), func(r promql.Sample) bool { return found[r.Metric.Hash()] })
		if !ok || len(missing) == 0 {
			continue
		}
		x.at = s.sampleTime
		lacking, err := e.findLacking(ctx, x, inputs, missing)
		if err != nil {
			continue
		}
		alerts, err := e.alertsOf(ctx, slices.DeleteFunc(missing, func(r promql.Sample) bool { return lacking[r.Metric.Hash()] != 0 }))
		if err != nil {
			return err
		}
		for hash := range alerts {
			e.hold.restarts[hash] = e.group.after(s.at)
		}
	}
	return nil
}

func isPending(a *rules.Alert) bool { return a.State == rules.StatePending }

// thinOut returns about maxLookBacks of the steps, including the first and the last.
func thinOut(steps []step) (some []step) {
	stride := len(steps)/maxLookBacks + 1
	for i, s := range steps {
		if i%stride == 0 || i == len(steps)-1 {
			some = append(some, s)
		}
	}
	return some
}

// evalHolding evaluates the rule itself. During that call, held pending alerts start in the future, so that they
// cannot fire.
func (e *evaluation) evalHolding(ctx context.Context) (promql.Vector, error) {
	r := e.rule
	if len(e.hold.alerts)+len(e.hold.restarts) == 0 {
		return e.eval(ctx, r.Rule, e.group.Spec.Limit)
	}
	starts := map[uint64]time.Time{} // by the hash of ALERTS_FOR_STATE
	r.alerting.ForEachActiveAlert(func(a *rules.Alert) {
		switch hash := a.Labels.Hash(); {
		case !isPending(a):
		case e.hold.alerts[hash]:
			starts[r.forStateHash(a)] = a.ActiveAt
			a.ActiveAt = e.step.at.Add(time.Millisecond)
		case e.hold.restarts[hash].After(a.ActiveAt):
			a.ActiveAt = e.hold.restarts[hash]
		}
	})
	samples, err := e.eval(ctx, r.Rule, e.group.Spec.Limit)
	r.alerting.ForEachActiveAlert(func(a *rules.Alert) {
		if start, found := starts[r.forStateHash(a)]; found {
			a.ActiveAt = start
		}
	})
	for i, s := range samples {
		if start, found := starts[s.Metric.Hash()]; found {
			samples[i].F = float64(start.Unix())
		}
	}
	return samples, err
}

// rememberResults keeps the results of a successful evaluation of an alerting rule.
func (e *evaluation) rememberResults(replay bool) {
	starts := make(map[uint64]time.Time, len(e.rule.previous))
	for _, r := range e.rule.previous {
		starts[r.Metric.Hash()] = r.firstAt
	}
	e.rule.previous = slices.Clone(e.hold.results)
	for _, s := range e.results[instantQuery{e.rule.spec.Expr, e.step.sampleTime.UnixMilli()}] {
		firstAt, found := starts[s.Metric.Hash()]
		if !found && !replay {
			firstAt = e.step.at
		}
		e.rule.previous = append(e.rule.previous, result{Sample: s, seenAt: e.step.at, firstAt: firstAt})
	}
}

// describeHold returns the reason why the group holds alerts, or "".
func (w *worker) describeHold() string {
	held := 0
	for _, r := range w.group.rules {
		held += r.heldAlerts
	}
	if held == 0 {
		return ""
	}
	if held == 1 {
		return "1 alert is held, because its samples are outstanding"
	}
	return fmt.Sprintf("%d alerts are held, because their samples are outstanding", held)
}
