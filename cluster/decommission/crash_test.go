package decommission

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// childEnv makes the test binary migrate the nodes in its working directory, and send itself SIGKILL at the given step.
const childEnv = "MUSTER_CUSTODY_CHILD"

// steppingData calls step before a block is added, when its files are written, and before it is marked as added.
type steppingData struct {
	Data
	step func()
}

func (d steppingData) AddBlock(key tsdb.Key, write func(string) (promtsdb.BlockMeta, error)) error {
	d.step()
	defer d.step()
	return d.Data.AddBlock(key, func(dir string) (promtsdb.BlockMeta, error) {
		defer d.step()
		return write(dir)
	})
}

// resumeCustody starts the nodes in dir, with n2 as the custodian of n3.
func resumeCustody(t *testing.T, dir string) (*testCluster, *testNode) {
	b := newTestClusterIn(t, dir)
	b.assignCustody(b.nodes["n3"], b.nodes["n2"])
	return b, b.nodes["n2"]
}

// migrateUntilKilled is the child process. Each read of the control state is a step too, which separates the rounds.
func migrateUntilKilled(t *testing.T, stepsLeft int) {
	b, n2 := resumeCustody(t, ".")
	step := func() {
		stepsLeft--
		if stepsLeft == 0 {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {} // wait for the signal
		}
	}
	cfg := &n2.custodian.cfg
	cfg.Data = steppingData{n2.DB, step}
	cfg.State = func() *state.State {
		step()
		return b.State()
	}
	cfg.Propose = func(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
		step()
		return b.Propose(ctx, cmd)
	}
	require.NoError(t, n2.custodian.Open(t.Context()))
	b.migrate(n2)
	step()
}

func TestTheMigrationSurvivesAKillAtEachStep(t *testing.T) {
	if step, isChild := os.LookupEnv(childEnv); isChild {
		steps, err := strconv.Atoi(step)
		require.NoError(t, err)
		migrateUntilKilled(t, steps)
		return
	}
	testkit.Long(t)
	exe, err := os.Executable()
	require.NoError(t, err)
	before := t.TempDir()
	t.Run("hand over", func(t *testing.T) {
		b := newTestClusterIn(t, before)
		b.handOver(b.nodes["n3"], b.nodes["n2"])
	})
	for step := 1; ; step++ {
		dir := t.TempDir()
		require.NoError(t, os.CopyFS(dir, os.DirFS(before)))
		child := exec.CommandContext(t.Context(), exe, "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), fmt.Sprint(childEnv, "=", step))
		child.Dir = dir
		out, err := child.CombinedOutput()
		if err == nil {
			require.Greater(t, step, 10)
			return
		}
		require.ErrorContains(t, err, "killed", "%s", out)
		t.Run(fmt.Sprint("step ", step), func(t *testing.T) {
			b, n2 := resumeCustody(t, dir)
			require.NoError(t, n2.custodian.Open(t.Context()))
			require.Equal(t, written, b.samples(n2))
			for _, kept := range n2.custodian.Kept(b.key) {
				require.Equal(t, tsdb.Status{Replayed: true}, kept.Status(n2.DB.Status(b.key)))
			}
			b.migrate(n2)
			b.requireMigrated(n2)
			require.Equal(t, written, b.samples(n2))
		})
	}
}

func TestARemovalThatACrashInterruptedIsFinished(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2 := b.nodes["n2"]
		require.NoError(t, os.MkdirAll(fmt.Sprintf("%s/adopted/%x.gone/%s", n2.dir, b.nodes["n3"].ID, b.key), 0o700))
		require.NoError(t, n2.custodian.Open(t.Context()))
		b.requireMigrated(n2)
	})
}
