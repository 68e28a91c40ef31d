//go:build integration

package scenarios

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

// short runs a scaled-down `make robust` scenario on three nodes. The directory with the
// logs is kept if the test fails.
func short(t *testing.T, seed uint64, scenario func(context.Context, *testbed.Run) error) {
	t.Helper()
	testkit.Long(t)
	t.Parallel()
	dir, err := os.MkdirTemp("", "robust") // Avoid t.TempDir, because Unix socket paths must be short.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("seed %d; logs are in %s", seed, dir)
			return
		}
		_ = os.RemoveAll(dir)
	})
	binary, err := fleet.Binary(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	r := &testbed.Run{Binary: binary, Dir: dir, Nodes: 3, Seed: seed, Untimed: true, Say: t.Logf, Out: t.Output()}
	if err := scenario(t.Context(), r); err != nil {
		t.Fatal(err)
	}
	t.Log(r.Summary)
	for _, finding := range r.Findings() {
		t.Error(finding)
	}
}

// TestChangesAreLinearizableUnderFaults runs one short seed of the consistency check.
// MUSTER_ROBUST_SEED and MUSTER_ROBUST_DURATION override the seed and duration.
func TestChangesAreLinearizableUnderFaults(t *testing.T) {
	seed, last := uint64(97), 20*time.Second // This seed's first fault partitions the leader.
	var err error
	if v := os.Getenv("MUSTER_ROBUST_SEED"); v != "" {
		if seed, err = strconv.ParseUint(v, 10, 64); err != nil {
			t.Fatal(err)
		}
	}
	if v := os.Getenv("MUSTER_ROBUST_DURATION"); v != "" {
		if last, err = time.ParseDuration(v); err != nil {
			t.Fatal(err)
		}
	}
	short(t, seed, func(ctx context.Context, r *testbed.Run) error { return Consistency(ctx, r, last, "") })
}

func TestTenantsGetTheSeriesOfTheirLimit(t *testing.T) {
	testkit.Slowest(t)
	short(t, 1, func(ctx context.Context, r *testbed.Run) error {
		return Limits(ctx, r, OverLimit{Tenants: 4, Series: 1000, PerRequest: 100, Rounds: 2})
	})
}

// TestAClusterGrowsAndShrinksUnderLoad runs a small growth scenario whose result does not depend on
// the speed of the machine. `make robust ONLY=growth` also measures performance.
func TestAClusterGrowsAndShrinksUnderLoad(t *testing.T) {
	testkit.Slowest(t)
	short(t, 1, func(ctx context.Context, r *testbed.Run) error {
		return RunGrowth(ctx, r, Growth{Series: 2000, Tenants: 2, PerRequest: 200, Rate: 2000, Baseline: time.Second, Pause: time.Second})
	})
}

// TestAStormHarmsNoOtherTenant makes one tenant send as fast as it can, and checks that no other
// tenant's writes are refused and that all acknowledged samples are stored. `make robust
// ONLY=storm` also measures write latency.
func TestAStormHarmsNoOtherTenant(t *testing.T) {
	testkit.Slowest(t)
	short(t, 1, func(ctx context.Context, r *testbed.Run) error {
		return RunStorm(ctx, r, Storm{
			Budget: 256 << 20, Steady: 2, Series: 400, SteadyPerRequest: 100, Rate: 1000,
			Senders: 32, PerRequest: 500, Each: time.Second,
		})
	})
}
