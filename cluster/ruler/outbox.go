package ruler

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/prometheus/prometheus/promql"
)

// maxWriteDelay is the time that writes may take before the group goes on with its rules.
const maxWriteDelay = 5 * time.Second

// An outbox holds the writes that must not delay a group's alerts, because they fail or are slow.
type outbox struct {
	queue []*write
	held  *holding
	// spent is the time that the writes of the running step have taken, and wasted the time of the failed ones.
	spent, wasted time.Duration
	retryAt       time.Time
	// failure is the last error until the queue is empty. The latest run of failures lasted from failedFrom to failedAt.
	failure              error
	failedFrom, failedAt time.Time
}

// A write holds the results of a batch, or a checkpoint.
type write struct {
	step         step
	samples      promql.Vector
	isCheckpoint bool
	tried        bool
	bytes        int64
}

func (o *outbox) unwritten() (all Unwritten) {
	for _, one := range o.queue {
		if !one.isCheckpoint {
			all = append(all, one.samples)
		}
	}
	slices.SortStableFunc(all, func(a, b promql.Vector) int { return cmp.Compare(a[0].T, b[0].T) })
	return all
}

// store writes samples, or queues them. It returns the reasons for the samples that were refused at once, by index.
func (w *worker) store(ctx context.Context, next *write) map[int]error {
	o := &w.outbox
	if len(next.samples) == 0 {
		return nil
	}
	if len(o.queue) == 0 && o.spent < w.cfg.Timing.Stretch(maxWriteDelay) {
		if refused, done := w.attempt(ctx, next); done {
			return refused
		}
	}
	next.bytes = vectorBytes(next.samples)
	o.queue = append(o.queue, next)
	return nil
}

// attempt reports whether a quorum has stored or refused each sample.
func (w *worker) attempt(ctx context.Context, one *write) (refused map[int]error, done bool) {
	o := &w.outbox
	began := time.Now()
	var err error
	if one.isCheckpoint {
		refused, err = w.write(ctx, one.samples, true)
	} else {
		refused, err = w.writeResults(ctx, one.samples)
	}
	one.tried = true
	o.spent += time.Since(began)
	if err != nil {
		w.noteWriteFailure(err, time.Since(began))
		return nil, false
	}
	if one.isCheckpoint && refused[0] != nil {
		w.log.Warn("rule group checkpoint refused", "err", refused[0])
	}
	return refused, true
}

// noteWriteFailure schedules the next attempt. Writes that time out take at most a third of the group's time.
func (w *worker) noteWriteFailure(err error, took time.Duration) {
	o := &w.outbox
	o.failedAt = w.cfg.Now()
	if o.failure == nil {
		o.failedFrom = o.failedAt
	}
	o.failure = err
	backoff := min(o.failedAt.Sub(o.failedFrom)+minBackoff, maxBackoff)
	o.retryAt = time.Now().Add(max(w.cfg.Timing.Interval(backoff), 2*took))
	o.wasted += took
	w.cfg.Arrivals.Unwritten(w.key.Tenant)
}

// flush retries the queued writes in order. Results behind a failing write get one attempt, because a throttled tenant
// can still write to existing series, which other groups may read. The caller has just confirmed the ownership.
func (w *worker) flush(ctx context.Context) {
	o := &w.outbox
	if len(o.queue) == 0 || time.Now().Before(o.retryAt) {
		return
	}
	o.spent = 0
	var left []*write
	for _, one := range o.queue {
		isNext := len(left) == 0 || (!one.tried && !one.isCheckpoint)
		if isNext && o.spent < w.cfg.Timing.Stretch(maxWriteDelay) {
			if refused, done := w.attempt(ctx, one); done {
				w.metrics.dropped.Add(float64(len(refused)))
				continue
			}
		}
		left = append(left, one)
	}
	o.queue = left
	if len(left) == 0 {
		o.failure = nil
		o.held.set(0)
	}
}

// trimOutbox drops the writes that are too old, and then the oldest that do not fit in memory. The first step is
// always kept, because its rules have reserved that memory.
func (w *worker) trimOutbox() {
	o := &w.outbox
	if len(o.queue) == 0 {
		return
	}
	first := o.queue[0].step
	var bytes int64
	for _, one := range o.queue {
		if one.step != first {
			bytes += one.bytes
		}
	}
	oldest := w.cfg.Now().Add(-max(MaxCatchUp, w.group.Interval()) - w.group.Interval())
	o.queue = slices.DeleteFunc(o.queue, func(one *write) bool {
		if one.step.at.After(oldest) && (one.step == first || o.held.reserve(bytes) == nil) {
			return false
		}
		if one.step != first {
			bytes -= one.bytes
		}
		w.metrics.dropped.Add(float64(len(one.samples)))
		w.update(func(p *progress) { p.droppedAt = w.cfg.Now() })
		return true
	})
	o.held.set(bytes)
	if len(o.queue) == 0 {
		o.failure = nil
	}
}

func (w *worker) write(ctx context.Context, samples promql.Vector, exempt bool) (refused map[int]error, err error) {
	if len(samples) == 0 {
		return nil, nil
	}
	return w.cfg.Write(ctx, w.key.Tenant, w.key.Incarnation, samples, exempt)
}
