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
		// fleet starts processes from one thread that lives as long as this process.
		goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cmd/muster/fleet.Spawn"))
}

// runScenarios runs scenarios on one cluster, one after the other.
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
	// All slots are read several times a second, which is slow with the race detector.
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

// These are some of the scenarios of `make robust ONLY=fencing`, with shorter faults.

func TestFencesHoldOnFiveNodes(t *testing.T) {
	runScenarios(t, 5, 3, Minority, Restart)
}

func TestFencesHoldWhileANodeJoins(t *testing.T) {
	runScenarios(t, 3, 3, Frozen, TwoCoordinators)
}

// TestASilentNodeDelaysMovesButNoWrites has a write quorum of one.
func TestASilentNodeDelaysMovesButNoWrites(t *testing.T) {
	runScenarios(t, 3, 2, Silent)
}
