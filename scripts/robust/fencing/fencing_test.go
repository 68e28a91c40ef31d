//go:build integration

package fencing

import (
	"context"
	"os"
	"strconv"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m,
		// The fleet package spawns all processes from one OS thread, which never exits.
		goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cmd/muster/fleet.Spawn"))
}

// runScenarios runs scenarios sequentially on one cluster.
func runScenarios(t *testing.T, nodes, factor int, scenarios ...Scenario) {
	t.Helper()
	testkit.Long(t)
	t.Parallel()
	dir, err := os.MkdirTemp("", "fencing")
	if err != nil {
		t.Fatal(err)
	}
	binary, err := fleet.Binary(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	r := &testbed.Run{Binary: binary, Dir: dir, Nodes: nodes, Seed: 1, Say: t.Logf, Out: t.Output()}
	if v := os.Getenv("MUSTER_FENCING_SEED"); v != "" {
		if r.Seed, err = strconv.ParseUint(v, 10, 64); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	// Use few slots, because the test reads the slot table several times per second, which is slow
	// with the race detector.
	c := Config{Factor: factor, Slots: 512}
	if err := c.Start(ctx, r); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.Stop()
		if t.Failed() {
			t.Logf("logs are in %s", dir)
			return
		}
		_ = os.RemoveAll(dir)
	})
	for _, scenario := range scenarios {
		began, again := time.Now(), r.Again()
		if err := scenario.Run(ctx, c, again); err != nil {
			t.Fatalf("%s: %v", scenario.Name, err)
		}
		t.Logf("%s, %v: %s", scenario.Name, time.Since(began).Round(time.Second), again.Summary)
		for _, f := range again.Findings() {
			t.Errorf("%s: %s", scenario.Name, f)
		}
	}
}

// The following tests run a subset of `make robust ONLY=fencing` with shorter faults.

func TestFencesHoldOnFiveNodes(t *testing.T) {
	testkit.Slowest(t)
	runScenarios(t, 5, 3, Minority, Restart)
}

func TestFencesHoldWhileANodeJoins(t *testing.T) {
	runScenarios(t, 3, 3, Frozen, TwoCoordinators)
}

// TestASilentNodeDelaysMovesButNoWrites uses replication factor 2, for which the write quorum is
// one.
func TestASilentNodeDelaysMovesButNoWrites(t *testing.T) {
	testkit.Slowest(t)
	runScenarios(t, 3, 2, Silent)
}
