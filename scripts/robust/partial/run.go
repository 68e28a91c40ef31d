// Package partial breaks the links and disks of nodes that run on hosts of their own, behind the manual's HAProxy.
// A node that half works must be no worse than a dead one, and a node that is only slow must stay in service.
//
//	run.go       the cluster, the sequence of faults and the final checks
//	balancer.go  HAProxy
//	faults.go    the faults and their bounds
//	trial.go     applies one fault, and waits until the cluster has healed
//	clients.go   the dashboard, and probes of each node
//	operator.go  changes, drains and revocations during a fault
//	rules.go     the rules and their results
//	verdict.go   compares the observations with the bounds
package partial

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/hosts"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/scenarios"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

const (
	tenant         = "team"
	probeTenant    = "probe"
	floodTenant    = "flood"
	scrapeInterval = 15 * time.Second
	perRequest     = 2000
	// requestTimeout lets a write be retried within the rules' query offset, as the manual recommends.
	requestTimeout = 10 * time.Second
	repairTimeout  = 10 * time.Minute
)

// Config configures the scenario.
type Config struct {
	Series int
	Faults []Fault
	// Hold prolongs shorter faults to this duration.
	Hold time.Duration
}

// run is the scenario in progress.
type run struct {
	*testbed.Run
	Config
	network *hosts.Network
	load    *load.Load
	flood   *load.Load // nil before the CPU overload
	started time.Time
	// deposed holds the time at which each node last lost the leadership.
	deposed map[*fleet.Node]time.Time
}

// Missing returns a requirement of the scenario that the machine lacks, or "".
func Missing(ctx context.Context) string {
	if missing := hosts.Missing(ctx); missing != "" {
		return missing
	}
	if _, err := exec.LookPath("haproxy"); err != nil {
		return "haproxy on the PATH"
	}
	if err := fleet.CanLimitCPU(); err != nil {
		return "cgroups: " + err.Error()
	}
	return ""
}

// Run runs the scenario on a new cluster, in a process that hosts.Rerun has started.
func (c Config) Run(ctx context.Context, bed *testbed.Run) (err error) {
	if bed.Nodes < 3 || c.Series <= 0 || c.Series%perRequest != 0 {
		return fmt.Errorf("the scenario needs at least --nodes 3, and --series must be a multiple of %d", perRequest)
	}
	r := &run{Run: bed, Config: c, started: time.Now(), deposed: map[*fleet.Node]time.Time{}}
	if r.network, err = hosts.New(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.network.Close()) }()
	if err := r.startNodes(ctx); err != nil {
		return err
	}
	defer r.Stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stopBalancer, err := r.startBalancer(ctx)
	if err != nil {
		return err
	}
	defer stopBalancer()
	if err := r.createSeries(ctx); err != nil {
		return err
	}
	defer r.load.Close()
	stopLoad := r.load.Open(ctx, float64(c.Series)/scrapeInterval.Seconds(), 1)
	if err := r.startRules(ctx); err != nil {
		return err
	}
	for _, f := range c.Faults {
		r.try(ctx, f)
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	deadline := time.AfterFunc(healTimeout, cancel) // the senders would retry forever
	stopLoad()
	deadline.Stop()
	r.checkStored(ctx)
	return nil
}

func (r *run) startNodes(ctx context.Context) error {
	for i := range r.Nodes {
		name := fmt.Sprint("n", i+1)
		if err := r.network.Add(ctx, name, fmt.Sprintf("%s.%d", hosts.Prefix, i+1)); err != nil {
			return err
		}
		if err := r.network.AddDisk(ctx, filepath.Join(r.Dir, name)); err != nil {
			return err
		}
	}
	return r.Start(ctx, fleet.Config{Network: hosts.Prefix, Ports: fleet.UsualPorts, Enter: hosts.Enter, Args: []string{"--grpc.tls", "off"}})
}

func (r *run) newLoad(id string) (*load.Load, error) {
	c := load.Config{Tenants: []string{id}, Series: r.Series, Labels: 10, PerRequest: perRequest, Timeout: requestTimeout}
	return load.New(c, []load.Target{{Name: balancerName, URL: "http://" + balancerAddress + "/api/v1/receive"}})
}

// createSeries creates the tenants, and writes samples that are old enough for the first evaluation of the rules.
func (r *run) createSeries(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, healTimeout)
	defer cancel()
	for _, id := range []string{tenant, probeTenant, floodTenant} {
		if err := r.CreateTenant(ctx, id, "all"); err != nil {
			return err
		}
	}
	if r.load, err = r.newLoad(tenant); err != nil {
		return err
	}
	r.load.Closed(ctx, r.load.Rounds(0, 1, func(int) int64 { return time.Now().Add(-2 * queryOffset).UnixMilli() }))
	return ctx.Err()
}

// checkStored waits for the repairs, and checks the rules' results and every replica's samples.
func (r *run) checkStored(ctx context.Context) {
	began := time.Now()
	_, err := r.Fleet.Nodes[0].CLI(ctx, "tenant", "set", r.load.Templates[0].Tenant, "--max-sample-wait", "0s")
	r.require(err, "the rules stop waiting for the stopped sender")
	err = fleet.AwaitWithin(ctx, repairTimeout, time.Second, r.repaired)
	r.require(err, "the cluster is healthy and repaired %s after the last write", seconds(time.Since(began)))
	r.require(r.Fleet.Nodes[0].Verify(ctx), "cluster verify")
	r.require(r.checkRuleHistory(ctx), "the rules' results have no gap")
	for _, l := range []*load.Load{r.load, r.flood} {
		if l != nil {
			err := scenarios.CheckReplicas(ctx, r.Fleet.Nodes, l)
			r.require(err, "all replicas have the %d acknowledged samples of tenant %s", l.Answers().Samples(), l.Templates[0].Tenant)
		}
	}
	r.Summary = fmt.Sprintf("%d faults in %v", len(r.Faults), time.Since(r.started).Round(time.Second))
}

func (r *run) repaired(ctx context.Context) error {
	st, err := r.Fleet.Nodes[0].Status(ctx)
	if err != nil {
		return err
	}
	for _, m := range st.Nodes {
		if m.Repair != nil {
			return fmt.Errorf("%s: %s", m.Name, m.Repair.Text)
		}
	}
	if !st.Healthy || st.Tolerance < 1 {
		return errors.New(describe(st))
	}
	return nil
}

// require prints one line for a check, and then the error, if any.
func (r *run) require(err error, format string, args ...any) {
	r.Require(err == nil, format, args...)
	if err != nil {
		fmt.Fprintf(r.Out, "    %s\n    logs are in %s\n", strings.ReplaceAll(err.Error(), "\n", "\n    "), r.Dir)
	}
}
