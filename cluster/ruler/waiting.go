package ruler

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/arrivals"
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
	// released is the last time at which samples were outstanding.
	released time.Time
	// alerted is dependencies.alerted from the start of the wait, so that a new alert does not cost a rule its backlog.
	alerted map[string]bool
}

// inScope returns the rules of a batch that belong to a scope.
func (w *worker) inScope(batch []*rule, which scope) (selected []*rule) {
	if which == allRules {
		return batch
	}
	for _, r := range batch {
		deferrable := r.alerting == nil && r.readsSamples && !w.waiting.alerted[r.Name()]
		if deferrable == (which == deferrableRules) {
			selected = append(selected, r)
		}
	}
	return selected
}

// waitAfter lets the deferrable rules, if there are any, continue later from the given time.
func (w *worker) waitAfter(last time.Time) {
	w.waiting = waiting{last: last, released: w.cfg.Now(), alerted: w.dependencies().alerted}
	if len(w.inScope(w.group.rules, deferrableRules)) == 0 {
		w.waiting.last = time.Time{}
	}
}

// joinWaiting starts a new group at the beginning of a current gap, because it may have waited under another name.
func (w *worker) joinWaiting() {
	gap := w.arrivals().Gap
	from := gap.From.Time().Add(w.group.QueryOffset())
	if gap.Lasts(w.last) && w.last.Sub(gap.From.Time()) < w.maxSampleWait() && from.Before(w.last) {
		w.waitAfter(from)
	}
}

// plan returns the passes for an evaluation that is due. Deferrable rules that catch up run beside the urgent ones, so
// that they keep pace even if the group is rarely idle.
func (w *worker) plan(ctx context.Context, s step) []*pass {
	if w.mayCatchUp(ctx) {
		if w.overrun < w.allowedOverrun() {
			return []*pass{{step: s, scope: urgentRules}, w.nextMissed()}
		}
		w.skip(w.waiting.last, w.last)
		w.waiting = waiting{}
	}
	if w.waiting.last.IsZero() && w.reasonToWait(ctx, s) != "" {
		w.waitAfter(w.last)
	}
	if w.waiting.last.IsZero() {
		return []*pass{{step: s, scope: allRules}}
	}
	if w.outbox.failure != nil { // the senders may be current, so a new alert needs the rules that it reads
		w.waiting.alerted = w.dependencies().alerted
	}
	return []*pass{{step: s, scope: urgentRules}}
}

func (w *worker) nextMissed() *pass {
	return &pass{step: w.group.stepAt(w.group.after(w.waiting.last)), scope: deferrableRules}
}

// reasonToWait returns why the deferrable rules cannot be evaluated at a step yet, or "".
func (w *worker) reasonToWait(ctx context.Context, s step) string {
	if !slices.ContainsFunc(w.group.rules, func(r *rule) bool { return r.alerting == nil }) {
		return ""
	}
	now, status, o := w.cfg.Now(), w.arrivals(), &w.outbox
	from := status.Gap.From.Time()
	inGap := now.Sub(from) < w.maxSampleWait() && s.sampleTime.After(from.Add(-status.UsualLag))
	switch {
	case o.failure != nil:
		return "recording rules wait until earlier results are stored"
	case inGap && status.Gap.Lasts(now):
		return "recording rules wait for outstanding samples: no sender has been current since " + from.UTC().Format(time.RFC3339)
	case inGap && status.Gap.Lasts(now.Add(-arrivals.MaxBackoff)) && !w.sendersCaughtUp(ctx, from):
		return "recording rules wait for the backlogs of further senders"
	case now.Before(o.failedAt.Add(o.backlogWait())) && !w.sendersCaughtUp(ctx, o.failedFrom):
		return "recording rules wait for the senders' backlogs after an outage"
	case status.Unwritten.Lasts(now):
		return w.lateSource(ctx, s.at.Add(-maxWriteDelay), deferrableRules)
	default:
		return ""
	}
}

// backlogWait returns the longest wait for the senders' backlogs after writes have failed.
func (o *outbox) backlogWait() time.Duration {
	return min(o.failedAt.Sub(o.failedFrom), maxBacklogWait)
}

// mayCatchUp reports whether the deferrable rules can run their next missed evaluation. It skips the evaluations that
// are too old.
func (w *worker) mayCatchUp(ctx context.Context) bool {
	behind, now := &w.waiting, w.cfg.Now()
	if behind.last.IsZero() {
		return false
	}
	behind.last = w.skip(behind.last, now.Add(-max(MaxCatchUp, w.group.Interval())-maxOverrun))
	next := w.nextMissed().step
	if next.at.After(w.last) {
		*behind = waiting{}
		return false
	}
	behind.reason = w.reasonToWait(ctx, next)
	if behind.reason != "" {
		behind.released = now
	} else if now.Sub(behind.released) < maxSourceWait {
		behind.reason = w.lateSource(ctx, next.at, deferrableRules)
	}
	return behind.reason == "" && len(w.outbox.queue) == 0
}
