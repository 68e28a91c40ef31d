// Package paging takes a cluster through incidents, while a real Prometheus writes to it and evaluates the same
// rules. Each alert that Prometheus fires must arrive from the cluster in time, and must not resolve.
//
//	run.go        the cluster, and the final count of samples
//	sender.go     Prometheus and its scrape target
//	proxy.go      the load balancer, and the links to the Alertmanager
//	rules.go      the rules, and the check of recorded series
//	journal.go    the notifications
//	trial.go      runs one incident, and checks its notifications
//	incidents.go  the incidents
//	bucket.go     MinIO, and the incident in which it hangs
package paging

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

const (
	tenant = "team"
	// bulkTenant fills the cluster, and keeps writing during all incidents.
	bulkTenant   = "bulk"
	bulkInterval = 2 * time.Minute
	perRequest   = 2000
	waitTimeout  = 2 * time.Minute

	// The memory budget leaves the bulk tenant well below the half at which throttling begins.
	baseBudgetBytes      = 256 << 20
	budgetBytesPerSeries = 3500
)

// Config configures the scenario.
type Config struct {
	Series   int           // of the bulk tenant
	Faults   string        // names of incidents, separated by commas; "" selects all
	Downtime time.Duration // of the load balancer
}

// run is the scenario in progress.
type run struct {
	*testbed.Run
	Config
	target     target
	journal    journal
	balancer   *proxy
	links      map[string]*proxy // to the Alertmanager, by node name
	prometheus *testbed.Server
	bucket     *testbed.Server // nil without MinIO
	bulk       *load.Load
	cleanups   []func()
}

// Run runs the scenario on a new cluster.
func (c Config) Run(ctx context.Context, bed *testbed.Run) error {
	selected, err := selectIncidents(c.Faults)
	if err != nil {
		return err
	}
	began := time.Now()
	r := &run{Run: bed, Config: c, links: map[string]*proxy{}}
	defer r.cleanUp()
	if err := r.start(ctx); err != nil {
		return err
	}
	sending, cancel := context.WithCancel(ctx)
	defer cancel()
	stopBulk := r.bulk.Open(sending, float64(c.Series)/bulkInterval.Seconds(), 1)
	r.try(ctx, incident{baseline, (*trial).pageAtOnce})
	for _, i := range selected {
		r.try(ctx, i)
	}
	r.try(ctx, incident{"all-clear", (*trial).resolveAll})
	deadline := time.AfterFunc(waitTimeout, cancel) // the senders would retry forever
	stopBulk()
	deadline.Stop()
	if err := r.restartAndCount(ctx); err != nil {
		return err
	}
	r.Summary = fmt.Sprintf("%d incidents in %v; counted %d samples on each node", len(selected), time.Since(began).Round(time.Second), r.bulk.Answers().Samples())
	return nil
}

func (r *run) atEnd(f func()) { r.cleanups = append(r.cleanups, f) }

func (r *run) cleanUp() {
	for _, f := range slices.Backward(r.cleanups) {
		f()
	}
}

func (r *run) start(ctx context.Context) error {
	alertmanager, err := r.StartAlertmanager(ctx, r.journal.notified)
	if err != nil {
		return err
	}
	r.atEnd(alertmanager.Stop)
	c := fleet.Config{
		Args:     []string{"--memory-budget", fmt.Sprintf("%dB", baseBudgetBytes+budgetBytesPerSeries*r.Series)},
		NodeArgs: map[string][]string{},
	}
	for i := range r.Nodes {
		name := fmt.Sprint("n", i+1)
		link := newProxy(r.journal.inspector(name), alertmanager.Address)
		r.atEnd(link.close)
		r.links[name] = link
		c.NodeArgs[name] = []string{"--alertmanager.url", link.server.URL}
	}
	if _, missing := exec.LookPath("minio"); missing == nil {
		config, err := r.startBucket(ctx)
		if err != nil {
			return err
		}
		c.Args = append(c.Args, "--objstore.config-file", config)
	}
	if err := r.Start(ctx, c); err != nil {
		return err
	}
	r.atEnd(r.Stop)
	for _, id := range []string{tenant, bulkTenant} {
		if err := r.CreateTenant(ctx, id, "all"); err != nil {
			return err
		}
	}
	if err := r.startPrometheus(ctx, alertmanager.Address); err != nil {
		return err
	}
	if err := r.createBulk(ctx); err != nil {
		return err
	}
	return r.ApplyRules(ctx, r.Fleet.Nodes[0], tenant, ruleFile())
}

func (r *run) createBulk(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	c := load.Config{Tenants: []string{bulkTenant}, Series: r.Series, Labels: 10, PerRequest: perRequest, InFlight: 2}
	if r.bulk, err = load.New(c, load.TargetsOf(r.Fleet.Nodes)); err != nil {
		return err
	}
	r.atEnd(r.bulk.Close)
	r.bulk.Closed(ctx, r.bulk.Rounds(0, 1, r.bulk.Now))
	if ctx.Err() != nil {
		return fmt.Errorf("create the series of tenant %s: %w", bulkTenant, ctx.Err())
	}
	return nil
}

// restartAndCount kills all nodes, and compares their samples with those of both senders.
func (r *run) restartAndCount(ctx context.Context) error {
	end := time.Now().Add(-queryOffset)
	const expr = "sum(count_over_time(work_total[6h])) + sum(count_over_time(broken[6h]))"
	want, err := (&fleet.Node{Name: "Prometheus", Write: r.prometheus.Address}).Sum(ctx, tenant, expr, end)
	if err != nil {
		return err
	}
	for _, n := range r.Fleet.Nodes {
		n.Kill()
	}
	for _, n := range r.Fleet.Nodes {
		if err := n.Start(ctx); err != nil {
			return err
		}
	}
	for _, n := range r.Fleet.Nodes {
		var got int64
		err := fleet.AwaitWithin(ctx, waitTimeout, time.Second, func(ctx context.Context) (err error) {
			got, err = n.Sum(ctx, tenant, expr, end)
			return err
		})
		if err != nil {
			return err
		}
		r.Require(want > 0 && got == want, "after a restart, %s returns %d of Prometheus' %d samples", n.Name, got, want)
	}
	return r.CountBack(ctx, r.bulk)
}
