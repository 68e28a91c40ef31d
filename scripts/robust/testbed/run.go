// Package testbed provides what all scenarios need: a cluster of real processes, fault injection,
// measurements, and a list of findings, which are failed checks.
//
//	run.go     the cluster and the findings
//	faults.go  kills, freezes and disconnects nodes, and records the outages
//	meter.go   measures writes and nodes in phases
//	slots.go   reads a node's slot table
//	shards.go  sets and changes tenants' shards
//	rules.go   applies rule files
//	logs.go    finds impairments in the nodes' logs
//	server.go  runs Alertmanager and other third-party servers
package testbed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// Run is one execution of a scenario on a dedicated cluster.
type Run struct {
	Binary string // path to the muster binary
	Dir    string // parent directory for node data and logs
	Nodes  int    // cluster size
	Seed   uint64
	// Untimed skips the checks that depend on the speed of the machine.
	Untimed bool
	// Profile saves CPU profiles of every node and measured phase under Dir.
	Profile bool
	// Say logs a progress message. Results are written to the Out writer instead.
	Say func(format string, args ...any)
	Out io.Writer

	// Fleet is the cluster. It is set by Start.
	Fleet *fleet.Fleet
	// Rng is the seeded random source for fault injection.
	Rng *rand.Rand
	// Summary is a one-line description of the run's results.
	Summary string

	mu       sync.Mutex
	findings []string
	outages  []*Outage
}

// Start starts the cluster. By default it has replication factor 3.
func (r *Run) Start(ctx context.Context, c fleet.Config) (err error) {
	c.Binary, c.Dir, c.Nodes, c.Factor = cmp.Or(c.Binary, r.Binary), r.Dir, cmp.Or(c.Nodes, r.Nodes), cmp.Or(c.Factor, 3)
	r.Rng = rand.New(rand.NewPCG(r.Seed, 0))
	if r.Fleet, err = fleet.Start(ctx, c); err != nil {
		return fmt.Errorf("start the cluster: %w", err)
	}
	return nil
}

// Again returns a new run on the same cluster, with no recorded outages or failed checks.
func (r *Run) Again() *Run {
	return &Run{Binary: r.Binary, Dir: r.Dir, Nodes: r.Nodes, Seed: r.Seed, Untimed: r.Untimed, Say: r.Say, Out: r.Out, Fleet: r.Fleet, Rng: r.Rng}
}

// Stop stops the cluster, even during a fault.
func (r *Run) Stop() {
	for _, n := range r.Fleet.Nodes {
		n.Thaw()
	}
	r.Fleet.Stop()
	http.DefaultClient.CloseIdleConnections()
}

// SomeNode returns a random node other than the given nodes.
func (r *Run) SomeNode(but ...*fleet.Node) *fleet.Node {
	all := r.Fleet.Others(but...)
	return all[r.Rng.IntN(len(all))]
}

// maxFindings limits the number of failed checks recorded per run.
const maxFindings = 50

// Found records a failed check.
func (r *Run) Found(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.findings) < maxFindings {
		r.findings = append(r.findings, fmt.Sprintf(format, args...))
	}
}

// Require prints a check and its result, and records the check if it failed.
func (r *Run) Require(kept bool, format string, args ...any) {
	word := "ok"
	if !kept {
		word = "FAILED"
		r.Found(format, args...)
	}
	fmt.Fprintf(r.Out, "%s: %s\n", fmt.Sprintf(format, args...), word)
}

// RequireInTime is like Require, but is skipped in Untimed runs because the check depends on the
// speed of the machine.
func (r *Run) RequireInTime(kept bool, format string, args ...any) {
	if !r.Untimed {
		r.Require(kept, format, args...)
	}
}

// Findings returns one line for each failed check.
func (r *Run) Findings() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.findings)
}

// Report prints the summary and the first ten failed checks, and returns those checks as an error.
func (r *Run) Report(name string) error {
	const maxPrinted = 10
	found, verdict := r.Findings(), "ok"
	if len(found) > 0 {
		verdict = fmt.Sprintf("%d FINDINGS", len(found))
	}
	fmt.Fprintf(r.Out, "%s: %s; %s\n", name, r.Summary, verdict)
	var errs []error
	for _, f := range found[:min(len(found), maxPrinted)] {
		r.Say("%s", f)
		errs = append(errs, fmt.Errorf("%s: %s", name, f))
	}
	return errors.Join(errs...)
}

// CountBack waits until the cluster has settled, and checks that every node returns exactly the
// acknowledged samples of the given loads. The loads must have stopped.
func (r *Run) CountBack(ctx context.Context, loads ...*load.Load) error {
	// Wait for the cluster to stabilize, or a node might be queried before it has reconnected to
	// its peers.
	if err := r.Fleet.Settle(ctx); err != nil {
		return err
	}
	for _, l := range loads {
		findings, err := l.Check(ctx, r.Fleet.Nodes)
		if err != nil {
			return err
		}
		for _, f := range findings {
			r.Found("%s", f)
		}
	}
	return nil
}
