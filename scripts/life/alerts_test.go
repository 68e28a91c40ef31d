package life

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit/alerttest"
)

const (
	// alertEnd is the time after a repair within which alerts end.
	alertEnd = 30 * time.Minute
	// heartbeatShare is the part of alertEnd that stretched timing prolongs. All of it would become 30 hours, in which
	// the retention removes the cause of a stuck alert.
	heartbeatShare = time.Minute
	// maxPending exceeds the longest "for" of the shipped rules.
	maxPending = 7 * time.Hour
)

// slowAlerts lists the alerts whose runbook names a longer time than alertEnd, with the runbook's words.
var slowAlerts = []struct {
	name, reason string
	end          time.Duration
	runbook      string
}{
	{"MusterBucketRetentionFails", "", time.Hour, "ends an hour after the last failure"},
	{"MusterBucketTasksBlocked", "failed", day, "up to a day"},
	{"MusterSeriesRetentionShortened", "", deletionDelay + alertEnd, "ends after `deletion_delay`"},
}

// allowedEnd returns how long an alert may fire after a repair.
func (c *cluster) allowedEnd(a alerttest.Alert) time.Duration {
	end := alertEnd
	for _, slow := range slowAlerts {
		if a.Name == slow.name && a.Labels.Get("reason") == slow.reason {
			end = slow.end
		}
	}
	return end - heartbeatShare + c.timing.Stretch(heartbeatShare)
}

// alertWatch holds the state of the checks of the shipped alert rules.
type alertWatch struct {
	*alerttest.Monitor
	repaired time.Time                // end of the last action
	slowest  map[string]time.Duration // longest time from a repair to an alert's end, by the alert's name
}

// startMonitor evaluates the shipped rules on the members' metrics. It calls fired, unless nil, for each new alert.
func (c *cluster) startMonitor(fired func(alerttest.Alert)) {
	c.alerts = &alertWatch{repaired: time.Now(), slowest: map[string]time.Duration{}}
	c.alerts.Monitor = alerttest.Start(c.t, alerttest.Config{
		Targets:  c.targets,
		Interval: min(c.timing.Stretch(30*time.Second), 2*time.Minute), // A rate over five minutes needs two samples.
		OnChange: func(a alerttest.Alert) {
			if !a.Until.IsZero() {
				c.observe("%s ends", a)
				return
			}
			c.observe("%s fires as %s", a, a.Severity)
			if fired != nil {
				fired(a)
			}
		},
	})
}

// targets returns the members. It reads their registries, because encoding and parsing all metrics is expensive.
func (c *cluster) targets() (targets []alerttest.Target) {
	time.Sleep(211 * time.Nanosecond) // No node stops at this instant; see everyAlone.
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.nodes {
		var run *server.Node
		if n.faults&faultPaused == 0 {
			run = n.run
		}
		targets = append(targets, alerttest.Target{Name: n.cfg.Name, Gather: func(context.Context) ([]*dto.MetricFamily, error) {
			if run == nil {
				return nil, errors.New("the node does not respond")
			}
			families, err := run.Reg.Gather()
			if err != nil {
				c.fail("the metrics of %s are invalid: %v", n, err)
			}
			return families, err
		}})
	}
	return targets
}

// hasLastingCause reports whether the simulation never repairs an alert's cause.
func (c *cluster) hasLastingCause(a alerttest.Alert) bool {
	switch a.Name {
	case "MusterCertificateExpires": // Stretched timing issues certificates for three days.
		return c.timing.Certificate != 0
	case "MusterNoFailureTolerance": // Two replicas tolerate no failure.
		return slices.ContainsFunc(c.tenants, func(t *tenant) bool { return t.ring == "pair" })
	default:
		return false
	}
}

// markRepaired records that all faults have ended.
func (c *cluster) markRepaired() {
	if c.alerts != nil {
		c.alerts.repaired = time.Now()
	}
}

// checkAlerts fails the test if an alert has fired for too long after the last repair. No fault may have begun since.
func (c *cluster) checkAlerts() {
	w := c.alerts
	for _, a := range slices.DeleteFunc(w.History(), c.hasLastingCause) {
		lasted := cmp.Or(a.Until, time.Now()).Sub(w.repaired)
		w.slowest[a.Name] = max(w.slowest[a.Name], lasted)
		if lasted > c.allowedEnd(a) {
			c.fail("%s still fired %v after the repair on %s; the status has: %s", a, lasted.Round(time.Second), age(w.repaired), c.alarms(c.nodes[0]))
		}
	}
	c.stopIfFailed()
}

// awaitAlerts waits until no alert fires or is pending.
func (c *cluster) awaitAlerts() {
	if c.alerts == nil {
		return
	}
	for began := time.Now(); ; time.Sleep(time.Minute) {
		c.checkAlerts()
		active := c.alerts.Firing()
		if time.Since(began) < maxPending {
			active = append(active, c.alerts.Pending()...)
		}
		if len(slices.DeleteFunc(active, c.hasLastingCause)) == 0 {
			return
		}
	}
}

// stopMonitor checks the alerts for the last time, and logs a summary.
func (c *cluster) stopMonitor() {
	c.awaitAlerts()
	c.alerts.Stop()
	counts := map[string]int{}
	for _, a := range c.alerts.History() {
		counts[a.Name]++
	}
	var summary []string
	for _, name := range slices.Sorted(maps.Keys(c.alerts.slowest)) {
		summary = append(summary, fmt.Sprintf("%d %s (%.0f)", counts[name], name, c.alerts.slowest[name].Minutes()))
	}
	c.t.Logf("seed %d: alerts, with the most minutes from a repair to their end: %s", *seedFlag, strings.Join(summary, ", "))
	c.alerts = nil
}

func TestTheRunbooksNameTheTimesOfSlowAlerts(t *testing.T) {
	runbooks := readDoc(t, "../../docs/runbooks.md")
	for _, slow := range slowAlerts {
		_, section, _ := strings.Cut(runbooks, "## "+slow.name+"\n")
		section, _, _ = strings.Cut(section, "\n## ")
		require.Contains(t, section, slow.runbook, slow.name)
	}
}
