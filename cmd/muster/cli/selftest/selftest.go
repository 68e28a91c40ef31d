// Package selftest checks that a cluster on this machine keeps every acknowledged sample. It starts
// three nodes in a temporary directory, writes samples, kills and restarts a node, and counts the
// samples through each node.
package selftest

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	tenant = "selftest"
	metric = "muster_selftest"
	// seriesPerRequest is the number of series in each write request, with one sample each.
	seriesPerRequest = 500
	stepTimeout      = 2 * time.Minute
)

// Config configures a self-test.
type Config struct {
	Binary string // path of the muster binary to test
	// Done is called after each self-test step with the step's name, duration and error.
	Done func(step string, took time.Duration, err error)
}

// run is the state of a running self-test.
type run struct {
	fleet        *fleet.Fleet
	dir          string
	acknowledged int   // number of acknowledged samples
	newest       int64 // time of the newest sample, Unix milliseconds
}

// Run runs all self-test steps. It returns the first error, which includes the directory with the
// nodes' logs. On success it removes that directory.
func Run(ctx context.Context, cfg Config) error {
	dir, err := os.MkdirTemp("", "muster-selftest")
	if err != nil {
		return fmt.Errorf("create a directory: %w", err)
	}
	r := &run{dir: dir, newest: time.Now().Add(-time.Minute).UnixMilli()}
	defer func() {
		if r.fleet != nil {
			r.fleet.Stop()
		}
		http.DefaultClient.CloseIdleConnections()
	}()
	for _, step := range []struct {
		name string
		do   func(context.Context, Config) error
	}{
		{"three nodes form a cluster", r.form},
		{"each node accepts writes, with three replicas", r.writeThroughAll},
		{"each node finds every sample", r.countOnAll},
		{"a node is killed, and the others accept all writes", r.killOne},
		{"it is started again, and all nodes find every sample", r.restart},
	} {
		began := time.Now()
		stepCtx, cancel := context.WithTimeout(ctx, stepTimeout)
		err := step.do(stepCtx, cfg)
		cancel()
		cfg.Done(step.name, time.Since(began), err)
		if err != nil {
			return fmt.Errorf("%s: %w (the nodes' logs are in %s)", step.name, err, dir)
		}
	}
	r.fleet.Stop()
	r.fleet = nil
	return os.RemoveAll(dir)
}

func (r *run) form(ctx context.Context, cfg Config) (err error) {
	r.fleet, err = fleet.Start(ctx, fleet.Config{Binary: cfg.Binary, Dir: r.dir, Nodes: 3, Factor: 3})
	return err
}

func (r *run) writeThroughAll(ctx context.Context, _ Config) error {
	return r.write(ctx, r.fleet.Nodes)
}

func (r *run) killOne(ctx context.Context, _ Config) error {
	r.fleet.Nodes[0].Kill() // kill the initial leader
	return r.write(ctx, r.fleet.Nodes[1:])
}

func (r *run) restart(ctx context.Context, cfg Config) error {
	if err := r.fleet.Nodes[0].Start(ctx); err != nil {
		return err
	}
	if err := r.fleet.Settle(ctx); err != nil {
		return err
	}
	return r.countOnAll(ctx, cfg)
}

// write sends three write requests through each of the nodes and fails if any is refused.
func (r *run) write(ctx context.Context, nodes []*fleet.Node) error {
	for range 3 {
		for _, n := range nodes {
			r.newest++
			if err := r.post(ctx, n); err != nil {
				return fmt.Errorf("write through %s: %w", n.Name, err)
			}
			r.acknowledged += seriesPerRequest
		}
	}
	return nil
}

func (r *run) post(ctx context.Context, n *fleet.Node) error {
	body, err := fleet.Samples(metric, seriesPerRequest, strconv.Itoa, 1, time.UnixMilli(r.newest))
	if err != nil {
		return err
	}
	status, answer := n.Post(ctx, http.DefaultClient, tenant, body, 0)
	if status/100 != 2 {
		return fmt.Errorf("got status %d: %s", status, answer)
	}
	return nil
}

// countOnAll checks that a query through each node returns every acknowledged sample.
func (r *run) countOnAll(ctx context.Context, _ Config) error {
	for _, n := range r.fleet.Nodes {
		found, err := n.Sum(ctx, tenant, fmt.Sprintf("sum(count_over_time(%s[1h]))", metric), time.UnixMilli(r.newest+1000))
		if err != nil {
			return err
		}
		if found != int64(r.acknowledged) {
			return fmt.Errorf("%s finds %d of %d acknowledged samples", n.Name, found, r.acknowledged)
		}
	}
	return nil
}
