package ruler

import (
	"context"
	"time"
)

// A scope selects the rules that a step evaluates. Recording rules are deferrable if they read samples and no alert
// reads their results. All other rules are urgent.
type scope int

const (
	allRules scope = iota
	urgentRules
	deferrableRules
)

// waiting describes the deferrable rules while they are behind the urgent ones.
type waiting struct {
	last   time.Time // time of their last finished evaluation; zero unless they are behind
	reason string
	// released is the last time at which samples were outstanding, and lag the rules' delay when they last had to wait.
	released time.Time
	lag      time.Duration
}

// inScope returns the rules of a batch that a step evaluates.
func (w *worker) inScope(batch []*rule, which scope) (selected []*rule) {
	if which == allRules {
		return batch
	}
	alerted := w.dependencies().alerted
	for _, r := range batch {
		deferrable := r.alerting == nil && r.readsSamples && !alerted[r.Name()]
		if deferrable == (which == deferrableRules) {
			selected = append(selected, r)
		}
	}
	return selected
}

// chooseScope returns the scope of the next evaluation, and lets the deferrable rules fall behind if they must wait.
func (w *worker) chooseScope(ctx context.Context, s step) scope {
	if !w.waiting.last.IsZero() {
		return urgentRules
	}
	reason := w.reasonToWait(ctx, s)
	if reason == "" || len(w.inScope(w.group.rules, deferrableRules)) == 0 {
		return allRules
	}
	w.waiting = waiting{last: w.last, reason: reason, released: w.cfg.Now()}
	return urgentRules
}

// reasonToWait returns why the deferrable rules cannot be evaluated at a step yet, or "".
func (w *worker) reasonToWait(ctx context.Context, s step) string {
	now, status, o := w.cfg.Now(), w.arrivals(), &w.outbox
	from := status.Gap.From.Time()
	switch {
	case o.failure != nil:
		return "recording rules wait until earlier results are stored"
	case status.Gap.Lasts(now) && now.Sub(from) < w.maxSampleWait() && s.sampleTime.After(from.Add(-status.UsualLag)):
		return "recording rules wait for outstanding samples: no sender has been current since " + from.UTC().Format(time.RFC3339)
	case now.Before(o.failedAt.Add(o.backlogWait())) && !w.sendersCaughtUp(ctx, o.failedFrom):
		return "recording rules wait for the senders' backlogs after an outage"
	default:
		return ""
	}
}

// backlogWait returns the longest wait for the senders' backlogs after writes have failed.
func (o *outbox) backlogWait() time.Duration {
	return min(o.failedAt.Sub(o.failedFrom), maxBacklogWait)
}

// mayCatchUp reports whether the deferrable rules can run their next missed evaluation. It skips the evaluations that
// are too old, and all of them if the rules keep falling further behind.
func (w *worker) mayCatchUp(ctx context.Context) bool {
	g, behind, now := w.group, &w.waiting, w.cfg.Now()
	if behind.last.IsZero() {
		return false
	}
	behind.last = w.skip(behind.last, now.Add(-max(MaxCatchUp, g.Interval())-maxOverrun))
	next := g.stepAt(g.after(behind.last))
	if next.at.After(w.last) {
		*behind = waiting{}
		return false
	}
	behind.reason = w.reasonToWait(ctx, next)
	if behind.reason != "" {
		behind.released = now
	} else if now.Sub(behind.released) < maxSourceWait {
		behind.reason = w.lateSource(ctx, next.at, CheckpointMetric)
	}
	lag := now.Sub(next.at)
	if behind.reason != "" || behind.lag == 0 {
		behind.lag = lag
	}
	if lag > behind.lag+maxOverrun {
		w.skip(behind.last, w.last)
		*behind = waiting{}
		return false
	}
	return behind.reason == "" && len(w.outbox.queue) == 0
}

// catchUp runs one missed evaluation of the deferrable rules.
func (w *worker) catchUp(ctx context.Context) error {
	s := w.group.stepAt(w.group.after(w.waiting.last))
	w.interrupted = false
	if err := w.runStep(ctx, s, deferrableRules); err != nil {
		return err
	}
	w.waiting.last = s.at
	if w.group.after(s.at).After(w.last) {
		w.waiting = waiting{}
	}
	return nil
}
