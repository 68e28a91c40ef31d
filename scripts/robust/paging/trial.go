package paging

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	// trialTimeout limits an incident, in addition to Config.Downtime.
	trialTimeout = 10 * time.Minute
	// overtime is how long a late notification is awaited, to report its delay.
	overtime   = 15 * time.Second
	maxDetails = 13
)

// trial is one incident in progress.
type trial struct {
	*run
	name    string
	began   time.Time
	cleared bool // whether alerts may resolve
}

// try runs an incident. A failure is recorded, and does not end the run.
func (r *run) try(ctx context.Context, i incident) {
	if ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, r.Downtime+trialTimeout)
	defer cancel()
	t := &trial{run: r, name: i.name, began: time.Now()}
	r.Say("%s begins at %s", t.name, t.began.UTC().Format(time.RFC3339))
	if err := i.run(t, ctx); err != nil {
		t.require(ctx, []string{err.Error()}, "the incident runs to its end")
	}
	if !t.cleared {
		t.checkNoResolution(ctx)
	}
}

// since formats a time relative to the start of the incident.
func (t *trial) since(at time.Time) string { return fmt.Sprintf("%+.0fs", at.Sub(t.began).Seconds()) }

// require prints a check, which fails if there are violations.
func (t *trial) require(ctx context.Context, violations []string, format string, args ...any) {
	t.Require(len(violations) == 0, "%s: %s", t.name, fmt.Sprintf(format, args...))
	if len(violations) == 0 {
		return
	}
	for _, line := range violations[:min(len(violations), maxDetails)] {
		fmt.Fprintln(t.Out, "   ", line)
	}
	fmt.Fprintf(t.Out, "    %d in all; see %s\n", len(violations), t.saveState(ctx, violations...))
}

// saveState writes the given lines, the rule groups and the status to a file, and returns its path or an error's text.
func (t *trial) saveState(ctx context.Context, lines ...string) string {
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	for _, args := range [][]string{{"rules", "list"}, {"cluster", "status"}} {
		out, err := t.liveNode().CLI(ctx, args...)
		lines = append(lines, string(out))
		if err != nil {
			lines = append(lines, err.Error())
		}
	}
	path, err := t.WriteFile(fmt.Sprintf("%s%s-%d.txt", t.name, t.since(time.Now()), len(t.Findings())), strings.Join(lines, "\n"))
	if err != nil {
		return err.Error()
	}
	return path
}

// holdUntil lets a fault continue until d after the start of the incident, and saves the state at that time.
func (t *trial) holdUntil(ctx context.Context, d time.Duration) {
	if fleet.Rest(ctx, time.Until(t.began.Add(d))) == nil {
		t.saveState(ctx)
	}
}

// checkNoResolution also fails if Prometheus has resolved an alert, because the comparison is then invalid.
func (t *trial) checkNoResolution(ctx context.Context) {
	var wrong []string
	for _, e := range t.journal.newResolutions() {
		wrong = append(wrong, fmt.Sprintf("%s: %s sent %v as resolved", t.since(e.at), e.sender, e.alert))
	}
	t.require(ctx, wrong, "no alert resolves")
}

// awaitResult returns the time at which the cluster first has a result for an expression.
func (t *trial) awaitResult(ctx context.Context, expr string) (time.Time, error) {
	err := fleet.AwaitWithin(ctx, waitTimeout, time.Second, func(ctx context.Context) error {
		_, err := t.values(ctx, "query", url.Values{"query": {expr}})
		return err
	})
	return time.Now(), err
}

// awaitReadable returns the time at which the incident's alerts are true in the cluster's current samples.
func (t *trial) awaitReadable(ctx context.Context) (time.Time, error) {
	return t.awaitResult(ctx, fmt.Sprintf("max_over_time(broken{incident=%q}[%v]) == 1", t.name, queryOffset+window))
}

// expect requires that all alerts are notified with a status by the deadline.
func (t *trial) expect(ctx context.Context, alerts []alert, status string, deadline time.Time) {
	missing := func(a alert) bool { return t.journal.first(a, status, t.began).IsZero() }
	for slices.ContainsFunc(alerts, missing) && time.Since(deadline) < overtime {
		if fleet.Rest(ctx, time.Second) != nil {
			break
		}
	}
	var wrong []string
	last := t.began
	for _, a := range alerts {
		at := t.journal.first(a, status, t.began)
		if at.IsZero() {
			wrong = append(wrong, fmt.Sprintf("%v has not arrived", a))
			at = time.Now()
		} else if at.After(deadline) {
			wrong = append(wrong, fmt.Sprintf("%v arrived at %s", a, t.since(at)))
		}
		if at.After(last) {
			last = at
		}
	}
	t.require(ctx, wrong, "%d of %d alerts are %s by %s (waited until %s)", len(alerts)-len(wrong), len(alerts), status, t.since(deadline), t.since(last))
}

// pagesOf returns the alerts that muster and Prometheus must send for an incident.
func pagesOf(incident string) []alert {
	return append(alertsOf(fromMuster, incident, alertNames...), alertsOf(fromPrometheus, incident, alertNames...)...)
}

// expectPages waits until the incident's samples are readable, and requires its alerts within the bound.
func (t *trial) expectPages(ctx context.Context) error {
	readable, err := t.awaitReadable(ctx)
	if err != nil {
		return err
	}
	t.expect(ctx, pagesOf(t.name), firing, readable.Add(pageBound))
	return nil
}

// pageAtOnce makes the incident's alerts true, and requires them while the fault lasts.
func (t *trial) pageAtOnce(ctx context.Context) error {
	t.target.raise(t.name)
	return t.expectPages(ctx)
}

// resolveAll requires that normal samples resolve the alerts of all incidents.
func (t *trial) resolveAll(ctx context.Context) error {
	t.cleared = true
	var alerts []alert
	for _, name := range t.target.reset() {
		alerts = append(alerts, pagesOf(name)...)
	}
	readable, err := t.awaitResult(ctx, "max(broken) == 0")
	if err != nil {
		return err
	}
	t.expect(ctx, alerts, resolved, readable.Add(window+interval+queryOffset+slack))
	return nil
}
