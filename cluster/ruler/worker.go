package ruler

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/timing"
)

const (
	// maxOwnDelay is the delay that a group's own slowness may cause. Beyond it, the group skips to the present. While it
	// catches up after an outage or a takeover, the limit is the time that it had missed, up to maxOverrun.
	maxOwnDelay = 30 * time.Second
	maxOverrun  = 5 * time.Minute
	// maxSleep lets a worker notice a step of the clock.
	maxSleep = time.Minute
)

var (
	errNotOwner = errors.New("this node does not own the group")
	// errAbandoned ends an evaluation that is waiting for a retry.
	errAbandoned = errors.New("the group has changed, or the evaluation is too old")
)

// A worker evaluates one group for as long as this node owns it.
type worker struct {
	*Ruler
	key     Key
	tenant  *tenantCache
	log     *slog.Logger
	stop    context.CancelFunc
	changes timing.Notifier

	last        time.Time     // time of the last finished evaluation; zero until the takeover is complete
	storedUntil time.Time     // time of the last evaluation that may be partly stored already
	missed      time.Duration // the lag after an outage or a takeover, until the group has caught up
	interrupted bool          // whether the current evaluation has waited for a retry
	overrun     time.Duration // by how much the recent evaluations have exceeded their intervals
	behindSince time.Time     // since when notifications are held back; zero unless the group is catching up
	sourceWait  time.Duration // how long the current catch-up has waited for other groups
	outbox      outbox
	waiting     waiting
	inputs      seriesCheck
	watermarks  *watermarks // nil unless samples are outstanding

	// Only the worker's goroutine changes these fields.
	mu       sync.Mutex
	group    *group
	progress progress
}

// progress describes a group's evaluations.
type progress struct {
	due       time.Time // time of the next or running evaluation
	began     time.Time // start of the last finished evaluation
	took      time.Duration
	waitsFor  string // why the running evaluation is delayed
	skippedAt time.Time
	droppedAt time.Time
	// open is the oldest evaluation that lacks results although its alerts are sent. incident gives the reasons.
	open     time.Time
	incident string
	// awaitsInputs is true if that evaluation waits for samples of senders or other groups.
	awaitsInputs bool
	// alertsHeld and recordingWaits report whether incident includes these reasons.
	alertsHeld, recordingWaits bool
}

func (r *Ruler) startWorker(life context.Context, key Key) *worker {
	ctx, stop := context.WithCancel(life)
	w := &worker{Ruler: r, key: key, stop: stop, changes: timing.NewNotifier(), progress: progress{due: r.cfg.Now()}}
	w.tenant = r.tenants[key.Tenant]
	w.outbox.held = &holding{memory: &r.outboxMemory, tenant: key.Tenant}
	w.log = r.cfg.Log.With("tenant", key.Tenant, "namespace", key.Namespace, "group", excerpt(key.Group))
	r.running.Go(func() {
		defer stop()
		defer w.forget()
		w.run(ctx)
		if d := r.definition(r.cfg.State(), key); d.Spec == nil && d.Owner != "" && w.group != nil {
			w.endSeries(life)
		}
	})
	return w
}

func (w *worker) run(ctx context.Context) {
	for ctx.Err() == nil {
		err := w.refresh()
		switch {
		case err != nil:
		case w.last.IsZero():
			err = w.takeOver(ctx)
		default:
			err = w.advance(ctx)
		}
		if errors.Is(err, errNotOwner) {
			w.last = time.Time{}                   // the group may return before the Ruler has stopped this worker
			w.outbox = outbox{held: w.outbox.held} // the next owner repeats these evaluations
			w.outbox.held.set(0)
			_ = sleep(ctx, maxSleep, w.changes)
		}
	}
}

// forget releases the group's memory.
func (w *worker) forget() {
	w.outbox.held.set(0)
	if w.group != nil {
		for _, r := range w.group.rules {
			r.held.set(0)
		}
	}
}

// refresh rebuilds the group if its definition has changed.
func (w *worker) refresh() error {
	st := w.cfg.State()
	d := w.definition(st, w.key)
	if d.Spec == nil || d.Owner != w.cfg.Node {
		return errNotOwner
	}
	options := st.RuleOptions(st.Tenant(d.Tenant))
	if w.group != nil && w.group.matches(d, options) {
		return nil
	}
	next := newGroup(d, options, &w.memory)
	w.mu.Lock()
	defer w.mu.Unlock()
	if old := w.group; old != nil {
		next.inherit(old)
		if now := w.cfg.Now(); !w.last.IsZero() && old.after(w.last).After(now) { // a shorter interval applies from now on
			w.last = now
		}
	}
	w.group = next
	return nil
}

// advance runs the next evaluation if it is due, and otherwise uses the time until then.
func (w *worker) advance(ctx context.Context) error {
	if err := w.adoptMoved(ctx); err != nil {
		return err
	}
	now := w.cfg.Now()
	due := w.nextDue(now)
	w.update(func(p *progress) { p.due = due })
	if due.After(now) {
		w.sourceWait = 0
		w.missed = 0
		return w.idle(ctx, due)
	}
	w.reportIncident()
	if err := w.awaitSources(ctx, due); err != nil {
		return err
	}
	if err := w.confirm(ctx); err != nil {
		if err := w.awaitRecovery(ctx, err, w.checkRecent); err != nil {
			return err
		}
	}
	if !w.behindSince.IsZero() && time.Since(w.behindSince) >= w.cfg.Timing.Stretch(resendDelay) { // a slow group must notify too
		w.notify(w.last)
	}
	began := time.Now()
	w.interrupted = false
	w.outbox.wasted = 0
	w.flush(ctx)
	if err := w.runPasses(ctx, w.plan(ctx, w.group.stepAt(due))...); err != nil {
		w.storedUntil = w.group.after(w.cfg.Now())
		return err
	}
	took := time.Since(began)
	w.last = due
	w.update(func(p *progress) { p.began, p.took = began, took })
	w.metrics.evaluations.Observe(took.Seconds())
	if !w.interrupted { // one long pause of the process is not the group's fault either
		w.overrun = max(w.overrun+min(took-w.outbox.wasted-w.group.Interval(), w.allowedOverrun()*2/3), 0)
	}
	return nil
}

// idle retries writes, lets waiting rules catch up, or sleeps.
func (w *worker) idle(ctx context.Context, due time.Time) error {
	o := &w.outbox
	missed := w.nextCatchUp(ctx)
	mayCatchUp := missed != nil
	mayRetry := len(o.queue) > 0 && !time.Now().Before(o.retryAt)
	w.reportIncident()
	pause := w.cfg.Timing.Stretch(maxSleep)
	switch {
	case (mayCatchUp || mayRetry) && w.confirm(ctx) != nil: // the next evaluation handles the failure
		pause = w.cfg.Timing.Interval(maxBackoff)
	case mayCatchUp:
		w.interrupted = false
		return w.runPasses(ctx, missed)
	case mayRetry:
		w.flush(ctx)
		return nil
	case len(o.queue) > 0:
		pause = time.Until(o.retryAt)
	case !w.waiting.last.IsZero():
		pause = w.cfg.Timing.Interval(minBackoff)
	}
	return sleep(ctx, min(due.Sub(w.cfg.Now()), pause), w.changes)
}

// MaxLag returns the lag at which an owner gives up an evaluation of the group.
func (d Definition) MaxLag() time.Duration { return 2 * max(MaxCatchUp, d.Interval()) }

func (w *worker) allowedOverrun() time.Duration {
	return min(max(w.cfg.Timing.Stretch(maxOwnDelay), w.missed), maxOverrun)
}

// nextDue returns the time of the next evaluation. It skips the evaluations that the group cannot catch up on.
func (w *worker) nextDue(now time.Time) time.Time {
	g := w.group
	if w.last.Sub(now) > maxSleep { // the clock has stepped back
		w.last = now
	}
	if g.after(w.last).After(now) {
		w.overrun = 0
	}
	oldest := now.Add(-max(MaxCatchUp, g.Interval()))
	if w.overrun > w.allowedOverrun() {
		w.missed = 0
		w.overrun = w.allowedOverrun()
		oldest = now.Add(-g.Interval())
	}
	w.last = w.skip(w.last, oldest)
	return g.after(w.last)
}

// skip reports the evaluations in (last, oldest] as skipped, and returns the time after which the rules continue.
func (w *worker) skip(last, oldest time.Time) time.Time {
	g := w.group
	skipped := int64(g.after(oldest).Sub(g.after(last)) / g.Interval())
	if skipped <= 0 {
		return last
	}
	w.log.Warn("rule evaluations skipped", "count", skipped)
	w.metrics.skipped.Add(float64(skipped))
	w.update(func(p *progress) { p.skippedAt = w.cfg.Now() })
	return oldest
}

func (w *worker) update(change func(*progress)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change(&w.progress)
}

// confirm obtains the read point for the following queries, and checks that this node owns the group at that point.
func (w *worker) confirm(ctx context.Context) error {
	if err := w.cfg.Ready(); err != nil {
		return fmt.Errorf("%w: %s is %w", ErrUnavailable, w.cfg.Node, err)
	}
	if _, err := w.cfg.Barrier(ctx); err != nil {
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	if d := w.definition(w.cfg.State(), w.key); d.Spec == nil || d.Owner != w.cfg.Node {
		return errNotOwner
	}
	return nil
}

// evaluateAll evaluates rules concurrently, and retries them for as long as their samples are unavailable.
func (w *worker) evaluateAll(ctx context.Context, batch []*rule, evaluate func(*rule) *evaluation) ([]*evaluation, error) {
	const concurrency = 10
	needsRun := func(e *evaluation) bool { return e == nil || errors.Is(e.err, ErrUnavailable) }
	results := make([]*evaluation, len(batch))
	for backoff := time.Duration(0); ; backoff = min(2*backoff+minBackoff, maxBackoff) {
		pending := make(chan int, len(batch))
		for i, e := range results {
			if needsRun(e) {
				pending <- i
			}
		}
		close(pending)
		var running sync.WaitGroup
		for range min(len(pending), concurrency) {
			running.Go(func() {
				for i := range pending {
					results[i] = evaluate(batch[i])
					if needsRun(results[i]) {
						return
					}
				}
			})
		}
		running.Wait()
		failed := slices.IndexFunc(results, needsRun)
		if failed < 0 || ctx.Err() != nil {
			return results, ctx.Err()
		}
		if w.interrupted && w.isOutdated() {
			return nil, errAbandoned
		}
		w.update(func(p *progress) { p.waitsFor = results[failed].err.Error() })
		if err := sleep(ctx, backoff, nil); err != nil { // a rule may remain unavailable although checkRecent succeeds
			return nil, err
		}
		if err := w.awaitRecovery(ctx, results[failed].err, w.checkRecent); err != nil {
			return nil, err
		}
	}
}
