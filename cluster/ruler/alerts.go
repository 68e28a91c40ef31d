package ruler

import (
	"slices"
	"time"

	"github.com/prometheus/prometheus/rules"
)

const (
	// resendDelay is the least time between two notifications of an unchanged alert.
	resendDelay = time.Minute
	// validResends is the number of resend periods after which Alertmanager resolves an alert by itself.
	validResends = 4
	// maxExtension is how long alerts keep firing without an evaluation. It is limited because a partitioned former
	// owner extends them too.
	maxExtension = 15 * time.Minute
	extendEvery  = 10 * time.Second
)

func (g *group) resendPeriod() time.Duration { return max(g.Interval(), resendDelay) }

// notify sends the alerts that are new, resolved or due again after the evaluation at the given time.
func (w *worker) notify(at time.Time) {
	w.notifyOf(at, w.group.rules...)
	w.behindSince = time.Time{}
}

func (w *worker) notifyOf(at time.Time, batch ...*rule) {
	g := w.group
	if now := w.cfg.Now(); !w.behindSince.IsZero() || now.Sub(at) > g.Interval() {
		at = now // after a delay, the alerts must still be valid for the usual time
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range batch {
		if r.alerting == nil {
			continue
		}
		failing := r.LastError() != nil && g.after(r.succeededAt).Add(maxExtension).Before(at)
		var due []*rules.Alert
		r.alerting.ForEachActiveAlert(func(a *rules.Alert) {
			isNews := a.ResolvedAt.After(a.LastSentAt) || a.State == rules.StateInactive && a.ValidUntil.After(a.ResolvedAt)
			if failing || a.State == rules.StatePending || !isNews && at.Sub(a.LastSentAt) <= resendDelay {
				return
			}
			a.LastSentAt, a.ValidUntil = at, at.Add(validResends*g.resendPeriod())
			due = append(due, new(*a))
			if a.State == rules.StateInactive {
				a.ValidUntil = a.ResolvedAt
			}
		})
		r.firing = r.firingAlerts()
		if len(due) > 0 {
			w.cfg.Notify(w.key.Tenant, r.spec.Expr, due)
		}
	}
}

func (r *rule) firingAlerts() []*rules.Alert {
	if r.alerting == nil {
		return nil
	}
	return slices.DeleteFunc(r.alerting.ActiveAlerts(), func(a *rules.Alert) bool { return a.State != rules.StateFiring })
}

// rememberFiring makes extendAlerts responsible for the alerts that a takeover has restored.
func (w *worker) rememberFiring(batch []*rule) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range batch {
		r.firing = r.firingAlerts()
	}
}

// extendAlerts resends the firing alerts that would soon expire because their group is delayed.
func (r *Ruler) extendAlerts() {
	for _, w := range r.allWorkers() {
		w.extend(r.cfg.Now())
	}
}

func (w *worker) extend(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	g := w.group
	if g == nil {
		return
	}
	for _, r := range g.rules {
		if len(r.firing) == 0 || now.Sub(g.after(r.succeededAt)) > maxExtension {
			continue
		}
		var due []*rules.Alert
		for _, a := range r.firing {
			if a.ValidUntil.Sub(now) < g.resendPeriod()*7/4 { // evaluations leave at least two periods
				a.ValidUntil = now.Add(validResends * g.resendPeriod())
				due = append(due, new(*a))
			}
		}
		if len(due) > 0 {
			w.cfg.Notify(w.key.Tenant, r.spec.Expr, due)
		}
	}
}
