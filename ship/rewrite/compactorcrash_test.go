package rewrite_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

// compactorEnv is like eraserEnv, but makes the test binary run compactAndSweep.
const compactorEnv = "MUSTER_COMPACTOR_CHILD"

func compactorMain() {
	args, steps := strings.Split(os.Getenv(compactorEnv), "\n"), 0
	err := compactAndSweep(context.Background(), args[0], args[1], func(step string) {
		steps++
		fmt.Println(step)
		if fmt.Sprint(steps) == args[2] {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		}
	})
	if err != nil {
		panic(err)
	}
}

// compactAndSweep starts or resumes the compaction of all blocks, and deletes the inputs without a delay.
func compactAndSweep(ctx context.Context, root, scratch string, reach func(step string)) error {
	inner, err := bucket.Open([]byte("type: FILESYSTEM\nconfig:\n  directory: "+root), nil, nil)
	if err != nil {
		return err
	}
	c := rewrite.Compactor{Rewriter: jobtest.NewRewriter(shiptest.SteppingBucket{Bucket: inner, Reach: reach}, scratch)}
	c.Confirm = func(context.Context, rewrite.Erasure) error {
		reach("confirm")
		return nil
	}
	uploads := &layout.Uploads{Bucket: c.Bucket, Store: "s", Cluster: func() string { return shiptest.ImportTarget.Cluster }}
	n := &listing.Inventory{Bucket: c.Bucket, Uploads: uploads, Header: catalogue.Header{Labels: shiptest.ImportTarget.Labels}}
	if err := errors.Join(n.List(ctx), n.Count(ctx)); err != nil {
		return err
	}
	inputs := slices.DeleteFunc(slices.Clone(n.Catalogue().Of("a")), func(b catalogue.Block) bool { return b.Marked || b.Compacted })
	switch {
	case len(inputs) == 0:
	case inputs[0].IsLive():
		err = c.Compact(ctx, jobtest.ErasureOf(), inputs)
	default:
		err = c.MarkSuperseded(ctx, jobtest.ErasureOf(), inputs, n.Catalogue().ReplacementOf(&inputs[0]))
	}
	if err := errors.Join(err, n.List(ctx), n.Count(ctx)); err != nil {
		return err
	}
	return errors.Join(jobtest.SweeperOf(n).Sweep(ctx).Failures...)
}

func TestACompactionOrSweepThatIsKilledAtAnyStepLosesNothing(t *testing.T) {
	testkit.Long(t)
	exe, err := os.Executable()
	require.NoError(t, err)
	newPair := jobtest.PairBeds(t)
	for step := 1; ; step++ {
		b, _ := newPair(t)
		cmd := exec.CommandContext(t.Context(), exe)
		cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s\n%s\n%d", compactorEnv, b.Root, t.TempDir(), step))
		out, err := cmd.CombinedOutput()
		if err == nil {
			require.GreaterOrEqual(t, strings.Count(string(out), "uploaded"), 2+3+4, "records, files and marks")
			require.GreaterOrEqual(t, strings.Count(string(out), "deleted"), 2*5, "the files and marks of both inputs")
			t.Logf("killed at %d steps", step-1)
			return
		}
		require.EqualError(t, err, "signal: killed", "%s", out)
		live := 0
		for _, block := range b.List().Catalogue().Of("a") {
			n := shiptest.ReadableSamples(t, b.Root, block.ID) // a Store Gateway also loads marked blocks
			require.EqualValues(t, 1, block.Owner, "step %d", step)
			if block.IsLive() {
				live += n
			}
		}
		require.Equal(t, 2*shiptest.Samples, live, "step %d", step)
		require.NoError(t, compactAndSweep(t.Context(), b.Root, t.TempDir(), func(string) {}), "step %d", step)
		require.Equal(t, []ulid.ULID{b.OnlyLive().ID}, b.Stored(), "step %d", step)
		require.Equal(t, 2*shiptest.Samples, shiptest.SamplesIn(t, b.Root), "step %d", step)
	}
}
