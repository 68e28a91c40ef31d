package scenarios

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// minCalls is the minimum number of API calls that a run must record for its linearizability check
// to be meaningful.
const minCalls = 100

// Consistency makes clients change and read tenants while nodes fail for the given duration. It
// then checks the responses and the nodes' states and logs. The last argument is the read
// consistency: "", or "local", which is not linearizable and must fail the check.
func Consistency(ctx context.Context, r *testbed.Run, last time.Duration, reads string) error {
	if err := r.Start(ctx, proxied); err != nil {
		return err
	}
	defer r.Stop()
	h := newHistory(r.Found)
	load := &traffic{history: h, consistency: reads}
	load.setNodes(r.Fleet.Nodes)
	bad := &faults{Run: r, setNodes: func(nodes []*fleet.Node) { load.setNodes(slices.Clone(nodes)) }}
	suffering, cancel := context.WithTimeout(ctx, last)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() { load.run(suffering, r.Seed+1) })
	bad.run(suffering)
	wg.Wait()
	if err := bad.end(ctx); err != nil {
		return fmt.Errorf("heal: %w", err)
	}
	if err := r.Fleet.Settle(ctx); err != nil {
		return err
	}
	if err := readAll(ctx, r, h); err != nil {
		return err
	}
	elections, err := judge(ctx, r, h)
	if err != nil {
		return err
	}
	unknown, held := 0, r.Fleet.Links.Held()
	for _, op := range h.ops {
		if op.Outcome == Unknown {
			unknown++
		}
	}
	if len(h.ops) < minCalls || bad.done == 0 || held == 0 {
		r.Found("%d calls, %d faults and %d delayed messages are too few for a meaningful test", len(h.ops), bad.done, held)
	}
	r.Summary = fmt.Sprintf("%v: %d faults, %d elections, %d delayed messages; %d calls, %d with unknown outcome, %d not applied",
		last, bad.done, elections, held, len(h.ops), unknown, h.notDone)
	return nil
}

// readAll reads every tenant through every node, to detect lost changes.
func readAll(ctx context.Context, r *testbed.Run, h *history) error {
	for _, id := range h.tenants() {
		for _, n := range r.Fleet.Nodes {
			op := readTenant(ctx, n, h, id, "")
			if op.Outcome != OK {
				return fmt.Errorf("%v: read failed although the cluster is healthy again", op)
			}
			h.add(op)
		}
	}
	return nil
}

// judge stops the nodes, and checks the recorded API calls for linearizability and the nodes' data
// directories and logs for inconsistencies.
func judge(ctx context.Context, r *testbed.Run, h *history) (elections int, err error) {
	if err := equalRevisions(ctx, r.Fleet); err != nil {
		return 0, err
	}
	for _, n := range r.Fleet.Nodes {
		if err := n.Verify(ctx); err != nil {
			r.Found("%v", err)
		}
	}
	for _, n := range r.Fleet.Nodes {
		n.Kill()
	}
	if err := h.save(filepath.Join(r.Dir, "history.txt")); err != nil {
		return 0, fmt.Errorf("save the history: %w", err)
	}
	for _, f := range append(checkLinearizable(h.ops, time.Minute, r.Dir), checkRevisions(h.ops)...) {
		r.Found("%s", f)
	}
	if err := compareDataDirs(r); err != nil { // An unreadable data directory is also a test failure.
		r.Found("%v", err)
	}
	return checkLogs(r)
}

// equalRevisions waits until all nodes have applied the same revision and report no
// problem.
func equalRevisions(ctx context.Context, f *fleet.Fleet) error {
	return fleet.AwaitWithin(ctx, 30*time.Second, 100*time.Millisecond, func(ctx context.Context) error {
		st, err := f.Nodes[0].LocalStatus(ctx)
		if err != nil {
			return err
		}
		for _, n := range st.Nodes {
			if n.Applied != st.Revision {
				err = errors.Join(err, fmt.Errorf("%s is at revision %d of %d", n.Name, n.Applied, st.Revision))
			}
		}
		for _, p := range st.Problems {
			err = errors.Join(err, errors.New(p))
		}
		return err
	})
}
