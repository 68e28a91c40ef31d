// Package rules kills, freezes and drains each node while it evaluates rule groups, and then restarts all nodes.
// The groups must continue soon, and their results and notifications must be those of an undisturbed run.
//
//	run.go           the faults and the takeovers
//	results.go       the rules, and the samples that they must write
//	alertmanager.go  a real Alertmanager and its notifications
package rules

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

const (
	tenant         = "team"
	scrapeInterval = 20 * time.Second
	// senderTimeout lets a write to a frozen node be retried within the query offset.
	senderTimeout = 10 * time.Second
	maxTakeover   = 45 * time.Second
	waitTimeout   = 3 * time.Minute
)

// Config configures the scenario.
type Config struct {
	Series int // that the sender writes
}

// run is the scenario in progress.
type run struct {
	*testbed.Run
	Config
	load         *load.Load
	alertmanager *alertmanager
	notifiedAt   time.Time     // when every group had sent an alert, before the first fault
	slowest      time.Duration // of the takeovers
}

// Run runs the scenario on a new cluster.
func (c Config) Run(ctx context.Context, bed *testbed.Run) (err error) {
	if bed.Nodes < 3 || c.Series < groups {
		return fmt.Errorf("the scenario needs at least --nodes 3 and --series %d", groups)
	}
	r := &run{Run: bed, Config: c}
	if r.alertmanager, err = startAlertmanager(ctx, bed); err != nil {
		return err
	}
	defer r.alertmanager.Stop()
	if err := r.Start(ctx, fleet.Config{Args: []string{"--alertmanager.url", r.alertmanager.URL()}}); err != nil {
		return err
	}
	defer r.Stop()
	if err := r.CreateTenant(ctx, tenant, "all"); err != nil {
		return err
	}
	r.load, err = load.New(load.Config{
		Tenants: []string{tenant}, Series: c.Series, Labels: 10, PerRequest: 2000, Back: 2 * queryOffset, Timeout: senderTimeout, Value: inputValue,
	}, load.TargetsOf(r.Fleet.Nodes))
	if err != nil {
		return err
	}
	defer r.load.Close()
	r.load.Closed(ctx, r.load.Rounds(0, 1, func(int) int64 { return time.Now().Add(-queryOffset).UnixMilli() }))
	ctx, cancel := context.WithCancel(ctx)
	stop := r.load.Open(ctx, float64(c.Series)/scrapeInterval.Seconds(), 1)
	defer stop()
	defer cancel()
	if err := r.disturb(ctx); err != nil {
		return err
	}
	stop()
	return r.check(ctx)
}

// disturb applies the rules, and injects all faults.
func (r *run) disturb(ctx context.Context) error {
	if err := r.ApplyRules(ctx, r.Fleet.Nodes[0], tenant, ruleFile()); err != nil {
		return err
	}
	if err := r.alertmanager.await(ctx, firing, earlyAlert, keptAlert); err != nil {
		return err
	}
	r.notifiedAt = time.Now()
	for _, f := range []fault{r.outage(testbed.Kill), r.outage(testbed.Freeze), {"drain", drain}} {
		for _, n := range r.Fleet.Nodes {
			if err := r.failOver(ctx, f, n); err != nil {
				return fmt.Errorf("%s %s: %w", f.name, n.Name, err)
			}
			// Let the first node get its groups back, so that groups also move between running nodes, and the run
			// outlasts the four minutes after which Alertmanager resolves an alert that is not resent.
			if n == r.Fleet.Nodes[0] {
				if _, err := awaitOwnership(ctx, n); err != nil {
					return err
				}
			}
		}
	}
	r.Say("killing and restarting all nodes")
	for _, n := range r.Fleet.Nodes {
		n.Kill()
	}
	for _, n := range r.Fleet.Nodes {
		if err := n.Start(ctx); err != nil {
			return err
		}
	}
	if err := r.Fleet.Settle(ctx); err != nil {
		return err
	}
	if err := r.alertmanager.await(ctx, firing, lateAlert); err != nil {
		return err
	}
	return fleet.Rest(ctx, queryOffset) // so that evaluations read the samples that were due during the restart
}

// fault takes a node out of service until the returned function is called.
type fault struct {
	name  string
	begin func(context.Context, *fleet.Node) (end func() error, err error)
}

func (r *run) outage(f testbed.Fault) fault {
	return fault{f.Name, func(ctx context.Context, n *fleet.Node) (func() error, error) {
		o := f.Do(r.Run, n)
		return func() error { return r.Return(ctx, o) }, nil
	}}
}

// drain uses the admin API, because `cluster drain` also waits for the repairs that follow earlier faults.
func drain(ctx context.Context, n *fleet.Node) (end func() error, err error) {
	response, err := n.Admin(ctx, http.MethodPost, "/api/v1/cluster/members/"+n.Name+"/drain", nil, struct{}{})
	if err == nil && response.Status/100 != 2 {
		err = fmt.Errorf("%d %s", response.Status, response.Body)
	}
	return func() error {
		_, err := n.CLI(ctx, "cluster", "undrain", n.Name)
		return err
	}, err
}

// failOver injects a fault once the node owns groups, and ends it when the other nodes evaluate all groups on time.
func (r *run) failOver(ctx context.Context, f fault, n *fleet.Node) error {
	if err := r.Fleet.Settle(ctx); err != nil {
		return err
	}
	owned, err := awaitOwnership(ctx, n)
	if err != nil {
		return err
	}
	role := "follower"
	if r.Fleet.Leader(ctx) == n {
		role = "leader"
	}
	began := time.Now()
	end, err := f.begin(ctx, n)
	if err != nil {
		return err
	}
	r.load.SetTargets(load.TargetsOf(r.Fleet.Others(n)))
	defer r.load.SetTargets(load.TargetsOf(r.Fleet.Nodes))
	if err := awaitGroups(ctx, r.SomeNode(n), caughtUp(time.Now(), n.Name)); err != nil {
		return err
	}
	took := time.Since(began)
	r.slowest = max(r.slowest, took)
	r.RequireInTime(took <= maxTakeover, "%s %s (%s, %d groups): all groups have caught up after %.1fs, at most %v", f.name, n.Name, role, owned, took.Seconds(), maxTakeover)
	return end()
}

// groupStatus is a rule group in the admin API.
type groupStatus struct {
	Group, Owner, Delay, Error string
	LagSeconds                 float64   `json:"lag_seconds"`
	LastEvaluation             time.Time `json:"last_evaluation"`
}

// awaitGroups polls a node until the status of the groups passes a check.
func awaitGroups(ctx context.Context, n *fleet.Node, check func([]groupStatus) error) error {
	return fleet.AwaitWithin(ctx, waitTimeout, 500*time.Millisecond, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // the node may be waiting for a frozen owner
		defer cancel()
		var response struct{ Groups []groupStatus }
		if _, err := n.AdminGet(ctx, "/api/v1/rule-groups", &response); err != nil {
			return err
		}
		if len(response.Groups) != groups {
			return fmt.Errorf("%s lists %d of %d groups", n.Name, len(response.Groups), groups)
		}
		return check(response.Groups)
	})
}

// awaitOwnership waits until a node evaluates groups, and returns their number.
func awaitOwnership(ctx context.Context, n *fleet.Node) (owned int, err error) {
	err = awaitGroups(ctx, n, func(all []groupStatus) error {
		owned = len(slices.DeleteFunc(all, func(g groupStatus) bool { return g.Owner != n.Name || g.LastEvaluation.IsZero() }))
		if owned == 0 {
			return fmt.Errorf("%s evaluates no group", n.Name)
		}
		return nil
	})
	return owned, err
}

// caughtUp returns a check that each group has been evaluated since the given time, is less than one interval
// behind, and does not belong to the absent node.
func caughtUp(since time.Time, absent string) func([]groupStatus) error {
	return func(all []groupStatus) error {
		for _, g := range all {
			if g.Owner == absent || !g.LastEvaluation.After(since) || g.LagSeconds >= interval.Seconds() {
				return fmt.Errorf("a group has not caught up: %+v", g)
			}
		}
		return nil
	}
}

// check verifies the rules' results, the notifications and the sender's samples.
func (r *run) check(ctx context.Context) error {
	end := time.Now()
	if err := awaitGroups(ctx, r.SomeNode(), caughtUp(end.Add(interval), "")); err != nil {
		return err
	}
	results, err := r.checkResults(ctx, end)
	if err != nil {
		return err
	}
	if err := r.alertmanager.check(ctx, r.Run); err != nil {
		return err
	}
	if err := r.resolveAlerts(ctx); err != nil {
		return err
	}
	writes := r.load.Answers()
	r.Summary = fmt.Sprintf("the slowest takeover took %.1fs; checked %d results of rules and %d samples on each node; the slowest write took %.1fs",
		r.slowest.Seconds(), results, writes.Samples(), writes.Quantile(1).Seconds())
	return r.CountBack(ctx, r.load)
}

// resolveAlerts ends the alerts' condition, to show that restored alerts can resolve and that the scenario notices it.
func (r *run) resolveAlerts(ctx context.Context) error {
	body, err := fleet.Samples(allClearMetric, 1, func(int) string { return "0" }, 1, time.Now().Add(-queryOffset))
	if err != nil {
		return err
	}
	if status, text := r.SomeNode().Post(ctx, http.DefaultClient, tenant, body, 0); status/100 != 2 {
		return fmt.Errorf("write %s: %d %s", allClearMetric, status, text)
	}
	return r.alertmanager.await(ctx, resolved, earlyAlert, lateAlert)
}
