package ruler

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// lateAfter is the lag from which a group is late, unless its interval is longer.
	lateAfter = time.Minute
	// skipsReportedFor is how long a group counts as late after it has skipped evaluations.
	skipsReportedFor = 5 * time.Minute
	maxReported      = 3
)

// GroupStatus describes a group on its owner.
type GroupStatus struct {
	// LastEvaluation is zero until this node has evaluated the group.
	LastEvaluation time.Time
	EvaluationTime time.Duration
	// Lag is how long the oldest unfinished evaluation has been due.
	Lag  time.Duration
	Late bool
	// awaitsInputs is true if the group is late only because recording rules wait for their inputs. That happens whenever
	// a tenant's last sender is switched off, and delays no alert.
	awaitsInputs bool
	// Delay explains why evaluations wait or are skipped, or why alerts are held. Error and Warning hold the first error
	// and warning of the rules.
	Delay, Error, Warning string
	// AlertsHeld and RecordingWaits report whether Delay includes these reasons.
	AlertsHeld, RecordingWaits bool
	// Rules holds *rules.AlertingRule and *rules.RecordingRule values, which must not be changed. Of their Query, only
	// the method String works.
	Rules []rules.Rule
}

// Status returns the status of a group, if this node evaluates it.
func (r *Ruler) Status(key Key) (GroupStatus, bool) {
	r.mu.Lock()
	w := r.workers[key]
	r.mu.Unlock()
	if w == nil {
		return GroupStatus{}, false
	}
	s, g := w.status(r.cfg.Now())
	if g == nil {
		return s, false
	}
	for _, one := range g.rules {
		s.Rules = append(s.Rules, one.Rule)
	}
	return s, true
}

func (w *worker) status(now time.Time) (GroupStatus, *group) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p, g := w.progress, w.group
	s := GroupStatus{LastEvaluation: p.began, EvaluationTime: p.took, Lag: max(now.Sub(p.due), 0), Delay: cmp.Or(p.waitsFor, p.incident)}
	if p.waitsFor == "" {
		s.AlertsHeld = p.alertsHeld
		s.RecordingWaits = p.recordingWaits
	}
	if !p.open.IsZero() {
		s.Lag = max(s.Lag, now.Sub(p.open))
	}
	if g == nil {
		return s, nil
	}
	allowed := max(lateAfter, min(g.Interval(), maxOverrun))
	s.Late = s.Lag > allowed
	s.awaitsInputs = p.awaitsInputs && now.Sub(p.due) <= allowed
	if now.Sub(p.skippedAt) < skipsReportedFor {
		s.Late, s.awaitsInputs = true, false
		s.Delay = cmp.Or(s.Delay, "evaluations were skipped: they take longer than the interval, or were missed for more than an hour")
	}
	if now.Sub(p.droppedAt) < skipsReportedFor {
		s.Late, s.awaitsInputs = true, false
		s.Warning = "results were dropped, because they could not be written for too long"
	}
	for _, r := range g.rules {
		if err := r.LastError(); err != nil && s.Error == "" {
			s.Error = excerpt(r.Name()) + ": " + excerpt(err.Error())
		}
		s.Warning = cmp.Or(s.Warning, r.warning)
	}
	return s, g
}

// reportIncident publishes the unwritten results, the waiting rules and the held alerts.
func (w *worker) reportIncident() {
	var open time.Time
	hold := w.describeHold()
	reasons := []string{hold, w.waiting.reason}
	if !w.waiting.last.IsZero() {
		open = w.group.after(w.waiting.last)
	}
	if queue := w.outbox.queue; len(queue) > 0 && (open.IsZero() || queue[0].step.at.Before(open)) {
		open = queue[0].step.at
	}
	if err := w.outbox.failure; err != nil {
		reasons = append(reasons, "write the results: "+err.Error())
	}
	incident := strings.Join(slices.DeleteFunc(reasons, func(reason string) bool { return reason == "" }), "; ")
	awaitsInputs := w.waiting.reason != "" && w.outbox.failure == nil && len(w.outbox.queue) == 0
	w.update(func(p *progress) {
		p.open = open
		p.incident = incident
		p.awaitsInputs = awaitsInputs
		p.alertsHeld = hold != ""
		p.recordingWaits = w.waiting.reason != ""
	})
}

// Report returns the ruler's part of a heartbeat.
func (r *Ruler) Report() *clusterpb.RulerStatus {
	out := &clusterpb.RulerStatus{}
	r.mu.Lock()
	out.Failing = slices.Clone(r.unreadable)
	r.mu.Unlock()
	for _, w := range r.allWorkers() {
		s, _ := w.status(r.cfg.Now())
		problem := func(text string) *clusterpb.RuleGroupProblem {
			return &clusterpb.RuleGroupProblem{Tenant: w.key.Tenant, Namespace: w.key.Namespace, Group: excerpt(w.key.Group), Error: excerpt(text), LagMs: s.Lag.Milliseconds()}
		}
		out.Groups++
		if s.Error != "" {
			out.Failing = append(out.Failing, problem(s.Error))
		}
		if s.Late && !s.awaitsInputs {
			out.Late = append(out.Late, problem(s.Delay))
		}
	}
	out.FailingGroups, out.LateGroups = int64(len(out.Failing)), int64(len(out.Late))
	out.Failing, out.Late = firstProblems(out.Failing), firstProblems(out.Late)
	return out
}

func firstProblems(all []*clusterpb.RuleGroupProblem) []*clusterpb.RuleGroupProblem {
	slices.SortFunc(all, func(a, b *clusterpb.RuleGroupProblem) int {
		return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Group, b.Group))
	})
	return all[:min(len(all), maxReported)]
}

// excerpt shortens a user's text for a log line or a heartbeat.
func excerpt(text string) string {
	const maxBytes = 400
	if len(text) > maxBytes {
		text = text[:maxBytes] + "…"
	}
	return strings.ToValidUTF8(text, "")
}
