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
	minBackoff, maxBackoff = 500 * time.Millisecond, 5 * time.Second
	// maxBacklogWait limits the wait for the senders' backlogs after an outage.
	maxBacklogWait = 5 * time.Minute
	// maxOverrun is the delay that a group's own slowness may cause. Beyond it, the group skips evaluations.
	maxOverrun = 5 * time.Minute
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
	log     *slog.Logger
	stop    context.CancelFunc
	changes timing.Notifier

	last        time.Time     // time of the last finished evaluation; zero until the takeover is complete
	mayBeStored bool          // whether the next evaluation may be partly stored already
	interrupted bool          // whether the current evaluation has waited for a retry
	overrun     time.Duration // by how much the recent evaluations have exceeded their intervals
	behindSince time.Time     // since when notifications are held back; zero unless the group is catching up
	sourceWait  time.Duration // how long the current catch-up has waited for other groups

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
}

func (r *Ruler) startWorker(life context.Context, key Key) *worker {
	ctx, stop := context.WithCancel(life)
	w := &worker{Ruler: r, key: key, stop: stop, changes: timing.NewNotifier(), progress: progress{due: r.cfg.Now()}}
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
			w.last = time.Time{} // the group may return before the Ruler has stopped this worker
			_ = sleep(ctx, maxSleep, w.changes)
		}
	}
}

// forget releases the group's memory.
func (w *worker) forget() {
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

// advance waits for the next evaluation, or runs it if it is due.
func (w *worker) advance(ctx context.Context) error {
	now := w.cfg.Now()
	due := w.nextDue(now)
	w.update(func(p *progress) { p.due = due })
	if due.After(now) {
		w.sourceWait = 0
		return sleep(ctx, min(due.Sub(now), w.cfg.Timing.Stretch(maxSleep)), w.changes)
	}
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
	if err := w.runStep(ctx, w.group.stepAt(due)); err != nil {
		w.mayBeStored = true
		return err
	}
	took := time.Since(began)
	w.last, w.mayBeStored = due, false
	w.update(func(p *progress) { p.began, p.took = began, took })
	w.metrics.evaluations.Observe(took.Seconds())
	if !w.interrupted { // one long pause of the process is not the group's fault either
		w.overrun = max(w.overrun+min(took-w.group.Interval(), maxOverrun/2), 0)
	}
	return nil
}

// nextDue returns the time of the next evaluation. It skips the evaluations that the group cannot catch up on.
func (w *worker) nextDue(now time.Time) time.Time {
	g := w.group
	if w.last.Sub(now) > maxSleep { // the clock has stepped back
		w.last = now
	}
	oldest := now.Add(-max(MaxCatchUp, g.Interval()))
	if w.overrun > maxOverrun {
		w.overrun = maxOverrun
		oldest = now.Add(-g.Interval())
	}
	if skipped := int64(g.after(oldest).Sub(g.after(w.last)) / g.Interval()); skipped > 0 {
		w.log.Warn("rule evaluations skipped", "count", skipped)
		w.metrics.skipped.Add(float64(skipped))
		w.update(func(p *progress) { p.skippedAt = now })
		w.last = oldest
	}
	return g.after(w.last)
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
		w.failedAt.Store(new(time.Now()))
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

func (w *worker) awaitBacklogs(ctx context.Context, outage time.Duration) error {
	if outage <= 0 {
		return nil
	}
	w.update(func(p *progress) { p.waitsFor = "waiting for the senders' backlogs after an outage" })
	defer w.update(func(p *progress) { p.waitsFor = "" })
	return sleep(ctx, min(outage, maxBacklogWait), nil)
}

// evaluateAll evaluates rules concurrently, and retries them for as long as their samples are unavailable.
func (w *worker) evaluateAll(ctx context.Context, batch []*rule, evaluate func(*rule) *evaluation) ([]*evaluation, error) {
	const concurrency = 10
	isPending := func(e *evaluation) bool { return e == nil || errors.Is(e.err, ErrUnavailable) }
	results := make([]*evaluation, len(batch))
	for backoff := time.Duration(0); ; backoff = min(2*backoff+minBackoff, maxBackoff) {
		pending := make(chan int, len(batch))
		for i, e := range results {
			if isPending(e) {
				pending <- i
			}
		}
		close(pending)
		var running sync.WaitGroup
		for range min(len(pending), concurrency) {
			running.Go(func() {
				for i := range pending {
					results[i] = evaluate(batch[i])
					if isPending(results[i]) {
						return
					}
				}
			})
		}
		running.Wait()
		failed := slices.IndexFunc(results, isPending)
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
