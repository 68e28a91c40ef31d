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

func (r *rule) isDeferrable(alerted map[string]bool) bool {
	return r.alerting == nil && r.readsSamples && !alerted[r.Name()]
}

// deferrables returns the rules that wait, or that would wait from now on.
func (w *worker) deferrables() []*rule {
	alerted := w.waiting.alerted
	if w.waiting.last.IsZero() {
		alerted = w.dependencies().alerted
	}
	return slices.DeleteFunc(slices.Clone(w.group.rules), func(r *rule) bool { return !r.isDeferrable(alerted) })
}

// inScope returns the rules of a batch that belong to a scope.
func (w *worker) inScope(batch []*rule, which scope) (selected []*rule) {
	if which == allRules {
		return batch
	}
	for _, r := range batch {
		if r.isDeferrable(w.waiting.alerted) == (which == deferrableRules) {
			selected = append(selected, r)
		}
	}
	return selected
}

// waitAfter lets the deferrable rules, if there are any, continue later from the given time.
func (w *worker) waitAfter(last time.Time) {
	w.waiting = waiting{last: last, released: w.cfg.Now(), alerted: w.dependencies().alerted}
	for _, r := range w.group.rules {
		r.aheadUntil = time.Time{}
	}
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
	switch missed := w.nextCatchUp(ctx); {
	case missed == nil:
	case w.overrun < w.allowedOverrun():
		return []*pass{{step: s, scope: urgentRules}, missed}
	case missed.ahead == nil:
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

// reasonToWait returns why some deferrable rule cannot be evaluated at a step yet, or "".
func (w *worker) reasonToWait(ctx context.Context, s step) string {
	if !slices.ContainsFunc(w.group.rules, func(r *rule) bool { return r.alerting == nil }) {
		return ""
	}
	if w.outbox.failure != nil {
		return "recording rules wait until earlier results are stored"
	}
	if reason, since := w.incidentAt(ctx, s); reason != "" {
		if !w.inputsHavePassed(ctx, w.deferrables(), since, s.sampleTime) {
			return reason
		}
		return w.lateSource(ctx, s.at, deferrableRules)
	}
	w.watermarks = nil
	if w.arrivals().Unwritten.Lasts(w.cfg.Now()) {
		return w.lateSource(ctx, s.at.Add(-maxWriteDelay), deferrableRules)
	}
	return ""
}

// incidentAt describes an incident because of which the tenant may lack samples at a step, and returns its start.
func (w *worker) incidentAt(ctx context.Context, s step) (reason string, since time.Time) {
	now, status, o := w.cfg.Now(), w.arrivals(), &w.outbox
	from := status.Gap.From.Time()
	inGap := now.Sub(from) < w.maxSampleWait() && s.sampleTime.After(from.Add(-status.UsualLag))
	switch {
	case inGap && status.Gap.Lasts(now):
		return "recording rules wait for outstanding samples: no sender has been current since " + from.UTC().Format(time.RFC3339), from
	case inGap && status.Gap.Lasts(now.Add(-arrivals.MaxBackoff)) && !w.sendersCaughtUp(ctx, from):
		return "recording rules wait for the backlogs of further senders", from
	case now.Before(o.failedAt.Add(o.backlogWait())) && !w.sendersCaughtUp(ctx, o.failedFrom):
		return "recording rules wait for the senders' backlogs after an outage", o.failedFrom.Add(-w.group.Interval())
	default:
		return "", time.Time{}
	}
}

// backlogWait returns the longest wait for the senders' backlogs after writes have failed.
func (o *outbox) backlogWait() time.Duration {
	return min(o.failedAt.Sub(o.failedFrom), maxBacklogWait)
}

// nextCatchUp returns the next missed evaluation that deferrable rules can run, or nil. It skips the evaluations that
// are too old.
func (w *worker) nextCatchUp(ctx context.Context) *pass {
	behind, now := &w.waiting, w.cfg.Now()
	if behind.last.IsZero() {
		return nil
	}
	behind.last = w.skip(behind.last, now.Add(-max(MaxCatchUp, w.group.Interval())-maxOverrun))
	next := w.group.stepAt(w.group.after(behind.last))
	if next.at.After(w.last) {
		*behind = waiting{}
		return nil
	}
	behind.reason = w.reasonToWait(ctx, next)
	if behind.reason != "" {
		behind.released = now
	} else if now.Sub(behind.released) < maxSourceWait {
		behind.reason = w.lateSource(ctx, next.at, deferrableRules)
	}
	switch {
	case len(w.outbox.queue) > 0 || w.outbox.failure != nil:
		return nil
	case behind.reason == "":
		return &pass{step: next, scope: deferrableRules}
	default:
		return w.nextAhead(ctx)
	}
}

// nextAhead returns the oldest missed evaluation whose inputs have arrived for some of the waiting rules, or nil. A rule
// cannot overtake another rule whose results it reads, because it also has that rule's inputs.
func (w *worker) nextAhead(ctx context.Context) (oldest *pass) {
	lateSources := map[time.Time]string{}
	hasLateSource := func(at time.Time) bool {
		if _, known := lateSources[at]; !known {
			lateSources[at] = w.lateSource(ctx, at, deferrableRules)
		}
		return lateSources[at] != ""
	}
	for _, r := range w.deferrables() {
		last := w.waiting.last
		if r.aheadUntil.After(last) {
			last = r.aheadUntil
		}
		s := w.group.stepAt(w.group.after(last))
		switch {
		case s.at.After(w.last) || w.watermarks.lack(r, s.sampleTime):
		case lacks(s.sampleTime, w.watermarks.byRule[r].recorded...) && hasLateSource(s.at):
		case oldest == nil || s.at.Before(oldest.step.at):
			oldest = &pass{step: s, scope: deferrableRules, ahead: []*rule{r}}
		case s.at.Equal(oldest.step.at):
			oldest.ahead = append(oldest.ahead, r)
		}
	}
	return oldest
}
