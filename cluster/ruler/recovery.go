package ruler

import (
	"context"
	"errors"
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
	w.recovering = true
	w.waiting.lag = 0 // an outage is not the rules' own slowness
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
	tooOld := w.cfg.Now().Sub(w.progress.due) > 2*max(MaxCatchUp, g.Interval())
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
	if outage <= 0 {
		return nil
	}
	w.update(func(p *progress) { p.waitsFor = "waiting for the senders' backlogs after an outage" })
	defer w.update(func(p *progress) { p.waitsFor = "" })
	wait, cancel := context.WithTimeout(ctx, min(outage, maxBacklogWait))
	defer cancel()
	since := w.progress.due.Add(-w.group.Interval())
	for wait.Err() == nil && !w.sendersCaughtUp(wait, since) {
		_ = sleep(wait, w.cfg.Timing.Interval(backlogPoll), nil)
	}
	return ctx.Err()
}

// A targetCheck is a recent result of sendersCaughtUp, which the groups of a tenant share.
type targetCheck struct {
	expectation
	current bool
}

// sendersCaughtUp reports whether the senders are known to have delivered their backlogs after an outage. A sender
// that has not retried yet shows only in its targets' series.
func (w *worker) sendersCaughtUp(ctx context.Context, since time.Time) bool {
	now, status := w.cfg.Now(), w.arrivals()
	if !status.Steady || status.Gap.Lasts(now) || status.Deferred.Lasts(now) {
		return false
	}
	if last := w.tenant.targets.Load(); last != nil && now.Sub(last.now).Abs() < backlogPoll && since.Sub(last.since).Abs() < usualDelivery {
		return last.current
	}
	ctx, cancel := context.WithTimeout(ctx, w.cfg.Timing.Stretch(maxBackoff))
	defer cancel()
	check := &targetCheck{expectation{since: since, at: now, now: now}, true}
	targets := selector{matchers: []*labels.Matcher{oneOf(model.MetricNameLabel, "up", "target_info")}}
	err := w.eachExpected(ctx, check.expectation, targets, func(_ labels.Labels, lacksAfter model.Time) {
		check.current = check.current && lacksAfter == 0
	})
	check.current = check.current && err == nil
	w.tenant.targets.Store(check)
	return check.current
}

// isThrottledSince reports whether throttling, and not an outage, has stopped the tenant's checkpoints at an
// evaluation. Neither backlogs nor checkpoints arrive then, so alerts must not wait for them.
func (w *worker) isThrottledSince(at time.Time) bool {
	throttled := w.arrivals().Throttled
	return throttled.Lasts(w.cfg.Now().Add(-arrivals.MaxBackoff)) && throttled.From.Time().Before(at.Add(usualDelivery))
}
