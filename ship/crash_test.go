package ship_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// childEnv is the environment variable that makes this test binary run as a child process, which
// ships a cluster's blocks and sends itself SIGKILL at a chosen step. Its value lists the cluster's
// directory, its size, and the step.
const childEnv = "MUSTER_SHIP_CHILD"

func childMain() {
	args := strings.Split(os.Getenv(childEnv), "\n")
	size, _ := strconv.Atoi(args[1])
	c, err := shiptest.OpenCluster(args[0], size)
	if err == nil {
		seen := map[string]int{}
		reach := func(step string) {
			if seen[step]++; fmt.Sprint(step, " ", seen[step]) == args[2] {
				_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
				select {} // wait for SIGKILL to arrive
			}
		}
		c.Fault = func(call, _ string) error { reach(call); return nil }
		n := c.Nodes[0]
		n.Bucket.Bucket = shiptest.SteppingBucket{Bucket: n.Bucket.Bucket, Reach: reach}
		n.Config().Confirm = func(context.Context, layout.Source) error { reach("confirm"); return nil }
		n.Config().Now = anotherDayOfThisMonth
		_, err = n.ScanAll(context.Background(), false)
	}
	fmt.Fprintln(os.Stderr, "not killed:", err)
	os.Exit(1)
}

// anotherDayOfThisMonth is a time at which all new blocks are due. A time in another month would add the upload
// of a second record to the steps.
func anotherDayOfThisMonth() time.Time {
	now := time.Now().UTC()
	if now.Day() < 28 {
		return now.AddDate(0, 0, 1)
	}
	return now.AddDate(0, 0, -1)
}

// All nodes are killed at each step of a build. No block counts as shipped unless the bucket has its
// samples. After the restart, another node completes the upload.
func TestKilledAtEveryStep(t *testing.T) {
	testkit.Long(t)
	steps := []string{
		"offer 1", "uploading 1", "uploaded 1", "confirm 1", "holding 1", "open 2", "series 9",
		"uploading 2", "uploaded 2", "confirm 2", // the series have a tenant label, so the ID of their form is recorded too
		"uploading 3", "uploaded 3", "uploading 4", "uploaded 4", "uploading 5", "uploaded 5", "notice 1", "notice 2",
	}
	for _, size := range []int{3, 5} {
		template := shiptest.NewCluster(t, t.TempDir(), size)
		template.Replicate(t, 0)
		for i, step := range steps {
			t.Run(fmt.Sprint(size, " nodes, ", step), func(t *testing.T) {
				dir := t.TempDir()
				require.NoError(t, os.CopyFS(dir, os.DirFS(template.Dir)))
				runChild(t, dir, size, step)

				c := shiptest.NewCluster(t, dir, size)
				const copyOfAll = shiptest.ClusterSeries * shiptest.Samples
				if i < slices.Index(steps, "uploaded 5") {
					require.Empty(t, shiptest.BlocksOf(t, c.Root()))
				} else {
					require.Equal(t, copyOfAll, shiptest.SamplesIn(t, c.Root()))
				}
				if i < slices.Index(steps, "notice 1") {
					require.Equal(t, slices.Repeat([]int{1}, size), c.Pending(t), "a block is shipped before the upload was verified")
				}

				for _, n := range slices.Backward(c.Nodes) {
					_, err := n.Sync(t.Context())
					require.NoError(t, err)
					left, _ := filepath.Glob(filepath.Join(n.ScratchDir(), "*"))
					require.Empty(t, left)
				}
				require.Equal(t, make([]int, size), c.Pending(t))
				require.GreaterOrEqual(t, shiptest.SamplesIn(t, c.Root()), copyOfAll)
				if i < slices.Index(steps, "uploaded 5") || size == 3 && i >= slices.Index(steps, "notice 1") {
					c.RequireOneCopy(t, 1, 1)
				}
				require.LessOrEqual(t, shiptest.SamplesIn(t, c.Root()), 2*copyOfAll)
			})
		}
	}
}

// runChild runs the child process and asserts that it was killed.
func runChild(t *testing.T, dir string, size int, step string) {
	t.Helper()
	exe, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), exe)
	cmd.Env = append(os.Environ(), childEnv+"="+strings.Join([]string{dir, strconv.Itoa(size), step}, "\n"))
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	require.ErrorAs(t, err, &exit, "%s", out)
	require.Equal(t, syscall.SIGKILL, exit.Sys().(syscall.WaitStatus).Signal(), "%s", out)
}
