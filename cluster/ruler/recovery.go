package ruler

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/arrivals"
)

const (
	minBackoff, maxBackoff = 500 * time.Millisecond, 5 * time.Second
	// maxBacklogWait limits the wait for the senders' backlogs after an outage.
	maxBacklogWait = 5 * time.Minute
	// backlogPoll is the interval at which a waiting group checks whether the backlogs have arrived.
	backlogPoll = 2 * time.Second
)

// persist runs an operation until its result is not ErrUnavailable.
func (w *worker) persist(ctx context.Context, try func(context.Context) error) error {
	if err := try(ctx); err != nil {
		return w.awaitRecovery(ctx, err, try)
	}
	return nil
}

func (w *worker) checkRecent(ctx context.Context) error {
	err := w.cfg.Reader.CheckRecent(ctx, w.key.Tenant, w.group.stepAt(w.progress.due).sampleTime)
	if errors.Is(err, ErrUnavailable) {
		return err
	}
	return nil // each rule reports other errors
}

// awaitRecovery retries an operation after the given failure. Senders were probably refused meanwhile, so it then
// waits as long again for their backlogs.
func (w *worker) awaitRecovery(ctx context.Context, failure error, try func(context.Context) error) error {
	defer w.update(func(p *progress) { p.waitsFor = "" })
	w.interrupted = true
	began := time.Now()
	for errors.Is(failure, ErrUnavailable) {
		if err := w.retry(ctx, failure, try); err != nil {
			return err
		}
		if err := w.awaitBacklogs(ctx, time.Since(began)); err != nil {
			return err
		}
		began = time.Now() // a short second failure must not repeat the whole wait
		failure = w.confirm(ctx)
	}
	return failure
}

func (w *worker) retry(ctx context.Context, failure error, try func(context.Context) error) error {
	for backoff := minBackoff; errors.Is(failure, ErrUnavailable); backoff = min(2*backoff, maxBackoff) {
		w.tenant.failedAt.Store(new(time.Now()))
		w.update(func(p *progress) { p.waitsFor = failure.Error() })
		if err := sleep(ctx, w.cfg.Timing.Interval(backoff), nil); err != nil {
			return err
		}
		failure = w.confirm(ctx)
		if failure != nil {
			continue
		}
		failure = try(ctx)
		if failure != nil && w.isOutdated() {
			return errAbandoned
		}
	}
	return failure
}

// isOutdated reports whether a failing evaluation should be given up. A change of the group may remove the cause.
func (w *worker) isOutdated() bool {
	g := w.group
	tooOld := w.cfg.Now().Sub(w.progress.due) > g.MaxLag()
	return tooOld || !g.matches(w.definition(w.cfg.State(), w.key), g.options)
}

// remainingBacklogWait counts the longest wait from the end of an outage that this node has just seen. A node can lose
// its groups at that moment, and gets them back after a minute.
func (w *worker) remainingBacklogWait() time.Duration {
	const maxAbsence = 2 * time.Minute
	if at := w.tenant.failedAt.Load(); at != nil && time.Since(*at) < maxAbsence {
		return maxBacklogWait - time.Since(*at)
	}
	return maxBacklogWait
}

// awaitBacklogs waits until the senders have caught up, but at most for as long as the outage.
func (w *worker) awaitBacklogs(ctx context.Context, outage time.Duration) error {
	defer func() { w.missed = w.cfg.Now().Sub(w.progress.due) }()
	if outage <= 0 {
		return nil
	}
	w.update(func(p *progress) { p.waitsFor = "waiting for the senders' backlogs after an outage" })
	defer w.update(func(p *progress) { p.waitsFor = "" })
	wait, cancel := context.WithTimeout(ctx, min(outage, maxBacklogWait))
	defer cancel()
	since := w.progress.due.Add(-w.group.Interval())
	ended := w.cfg.Now()
	onlyRecords := !slices.ContainsFunc(w.group.rules, func(r *rule) bool { return r.alerting != nil })
	for wait.Err() == nil && !w.sendersCaughtUp(wait, since) {
		if onlyRecords && w.inputsHavePassed(wait, w.group.rules, since, ended) {
			break
		}
		_ = sleep(wait, w.cfg.Timing.Interval(backlogPoll), nil)
	}
	return ctx.Err()
}

// A seriesCheck is a recent result of hasOverdue.
type seriesCheck struct {
	expectation
	overdue bool
}

// sendersCaughtUp reports whether the senders are known to have delivered their backlogs after an incident. A sender
// that has not retried yet shows only in its series.
func (w *worker) sendersCaughtUp(ctx context.Context, since time.Time) bool {
	now, status := w.cfg.Now(), w.arrivals()
	if !status.Steady || status.Gap.Lasts(now) || status.Deferred.Lasts(now) {
		return false
	}
	x := expectation{since: since, at: now, now: now}
	if !w.targetsAreCurrent(ctx, x) {
		return false
	}
	mayRetry := status.Gap.Lasts(now.Add(-arrivals.MaxBackoff)) || status.Deferred.Lasts(now.Add(-arrivals.MaxBackoff))
	return !mayRetry || w.inputsAreCurrent(ctx, x)
}

// targetsAreCurrent checks the series that most senders write for each target. The tenant's groups share the result.
func (w *worker) targetsAreCurrent(ctx context.Context, x expectation) bool {
	last := w.tenant.targets.Load()
	if last == nil || x.now.Sub(last.now).Abs() >= backlogPoll || x.since.Sub(last.since).Abs() > time.Minute {
		overdue, err := w.hasOverdue(ctx, x, selector{matchers: []*labels.Matcher{oneOf(model.MetricNameLabel, "up", "target_info")}})
		last = &seriesCheck{x, overdue || err != nil}
		w.tenant.targets.Store(last)
	}
	return !last.overdue
}

// inputsAreCurrent checks the senders' series that the group reads, as far as the time allows.
func (w *worker) inputsAreCurrent(ctx context.Context, x expectation) bool {
	last := &w.inputs
	if last.since.Equal(x.since) && (!last.overdue || x.now.Sub(last.now) < maxBackoff) {
		return !last.overdue
	}
	inputs := map[string]selector{}
	for _, r := range w.group.rules {
		own, _ := w.dependencies().inputsOf(r.spec.Expr, w.key)
		for _, s := range own {
			inputs[fmt.Sprint(s.matchers)] = selector{matchers: s.matchers}
		}
	}
	overdue, _ := w.hasOverdue(ctx, x, slices.Collect(maps.Values(inputs))...)
	*last = seriesCheck{x, overdue}
	return !overdue
}

func (w *worker) hasOverdue(ctx context.Context, x expectation, selectors ...selector) (overdue bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, w.cfg.Timing.Stretch(maxSearch))
	defer cancel()
	for _, s := range selectors {
		err = w.eachExpected(ctx, x, s, func(_ labels.Labels, lacksAfter model.Time) { overdue = overdue || lacksAfter != 0 })
		if overdue || err != nil {
			break
		}
	}
	return overdue, err
}

// isUnwrittenSince reports whether the tenant's rules have been running since an evaluation, but could not write their
// results. Checkpoints are old then without an outage, and alerts must not wait for them.
func (w *worker) isUnwrittenSince(at time.Time) bool {
	unwritten := w.arrivals().Unwritten
	recent := unwritten.Lasts(w.cfg.Now().Add(-arrivals.MaxBackoff))
	return recent && unwritten.From.Time().Before(at.Add(usualDelivery)) && unwritten.Until.Sub(unwritten.From) > maxOwnDelay
}
