package compaction

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
)

// A failed job waits minBackoff, and twice as long after each further failure.
const minBackoff, maxBackoff = 2 * time.Minute, 24 * time.Hour

// failure is the last error of a job.
type failure struct {
	err     error
	backoff time.Duration
	retryAt time.Time
	// confirmed is true if a passing error of the bucket cannot be the cause. Only then does the status have the error.
	confirmed bool
	// awaitedBytes is the usable disk space that ends the backoff, or nil if the job has not lacked space.
	awaitedBytes *int64
}

// again returns the failure that follows f, which may be zero.
func (f failure) again(err error) failure {
	backoff := min(max(2*f.backoff, minBackoff), maxBackoff)
	return failure{err: err, backoff: backoff, retryAt: time.Now().Add(backoff), confirmed: f.err != nil || errors.Is(err, layout.ErrTooLarge)}
}

// failAgain is like failure.again, but counts from the start while the bucket does not work, or if the job was only
// too large before.
func (w *Worker) failAgain(ctx context.Context, last failure, err error) failure {
	fitsNow := errors.Is(last.err, layout.ErrTooLarge) && !errors.Is(err, layout.ErrTooLarge)
	if fitsNow || (last.err != nil && listing.CheckReads(ctx, w.cfg.Bucket) != nil) {
		last = failure{}
	}
	return last.again(err)
}

// endBackoffs makes the work due that a repaired block may have held up.
func (t *tenant) endBackoffs() {
	for key, f := range t.failed {
		if !errors.Is(f.err, layout.ErrTooLarge) {
			f.retryAt = time.Time{}
			t.failed[key] = f
		}
	}
	if e := t.erasure; e != nil && (e.last.err != nil || e.blocked > 0) {
		e.last.retryAt = time.Time{}
	}
}

// endWaitsForSpace makes the jobs due whose missing disk space has become usable.
func (t *tenant) endWaitsForSpace(usableBytes int64) {
	for key, f := range t.failed {
		if f.awaitedBytes != nil && usableBytes >= *f.awaitedBytes {
			f.retryAt = time.Time{}
			t.failed[key] = f
		}
	}
}

type finishedJob struct {
	inputs []catalogue.Block
	atMs   int64
}

// planJob chooses the tenant's next job, and adds the pending jobs to the status.
func (t *tenant) planJob(planner Planner, listed *catalogue.Catalogue, status *Status) {
	// A listing may be a minute ahead of this node's clock.
	t.finished = slices.DeleteFunc(t.finished, func(f finishedJob) bool { return f.atMs+minute < listed.ListedMs || f.atMs > planner.NowMs+hour })
	replaced := map[ulid.ULID]bool{}
	for _, f := range t.finished {
		for _, b := range f.inputs {
			replaced[b.ID] = true
		}
	}
	former := t.failed
	planner.HasFailed = func(key Key) bool { return former[key].err != nil }
	t.next, t.failed = nil, map[Key]failure{}
	for _, job := range planner.Plan(listed) {
		last, failed := former[job.Key]
		if failed {
			t.failed[job.Key] = last
		}
		if slices.ContainsFunc(job.Inputs, func(b catalogue.Block) bool { return replaced[b.ID] }) {
			continue
		}
		if job.DueMs > planner.NowMs {
			continue
		}
		if t.next == nil && !time.Now().Before(last.retryAt) {
			t.next = &job
		}
		if isDivided(job, last.err) {
			continue
		}
		status.PendingJobs++
		status.DueMs = min(cmp.Or(status.DueMs, job.DueMs), job.DueMs)
		if last.confirmed {
			status.Failures = append(status.Failures, last.err)
		}
	}
}

// isDivided reports whether a job's error only means that its window keeps smaller blocks.
func isDivided(job Job, err error) bool {
	return errors.Is(err, layout.ErrTooLarge) && job.Key.isDivisible()
}

func (w *Worker) compact(ctx context.Context, t *tenant, job Job) {
	began := time.Now()
	err := w.runJob(ctx, t, job)
	for errors.Is(err, layout.ErrTooLarge) && job.canHalve() {
		job.Inputs = job.Inputs[:(len(job.Inputs)+1)/2]
		err = w.runJob(ctx, t, job)
	}
	switch {
	case ctx.Err() != nil, errors.Is(err, errOutdated):
	case err == nil, errors.Is(err, layout.ErrRelist):
		t.finished = append(t.finished, finishedJob{job.Inputs, w.cfg.Now().UnixMilli()})
		delete(t.failed, job.Key)
	case isDivided(job, err):
		// The backoff has no limit, because a window with too many labels downloads all its indexes on each attempt.
		backoff := max(4*t.failed[job.Key].backoff, time.Hour)
		t.failed[job.Key] = failure{err: err, backoff: backoff, retryAt: time.Now().Add(backoff)}
		w.cfg.Log.Info("compacting smaller windows instead", "tenant", t.id, "mint", job.Key.start, "reason", err)
	default:
		t.failed[job.Key] = w.failAgain(ctx, t.failed[job.Key], fmt.Errorf("compact tenant %s: %w", t.id, err))
		w.failures.Inc()
		w.cfg.Log.Warn("failed to compact blocks in the bucket, retrying", "tenant", t.id, "backoff", t.failed[job.Key].backoff, "err", err)
	}
	if f, failed := t.failed[job.Key]; failed && layout.MissingBytes(err) > 0 {
		// Each early retry needs more space than the previous attempt had, so a job cannot retry in a loop.
		f.awaitedBytes = new(w.cfg.Limits.UsableBytes() + layout.MissingBytes(err))
		t.failed[job.Key] = f
	}
	if err == nil && job.Replacement == nil {
		w.merged.Inc()
		w.cfg.Log.Info("compacted blocks in the bucket", "tenant", t.id, "inputs", len(job.Inputs),
			"mint", job.Key.start, "maxt", job.Key.start+job.Key.width, "took", time.Since(began).Round(time.Millisecond))
	}
}

func (w *Worker) runJob(ctx context.Context, t *tenant, job Job) error {
	of := w.erasureOf(t.id)
	switch {
	case of.Target.Incarnation != job.Inputs[0].Owner:
		return errOutdated
	case job.Replacement != nil:
		return w.compactor.MarkSuperseded(ctx, of, job.Inputs, job.Replacement)
	}
	return w.compactor.Compact(ctx, of, job.Inputs)
}
