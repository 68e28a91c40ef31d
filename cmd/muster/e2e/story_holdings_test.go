package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// restartAround stops all nodes, calls change with each data directory, and starts them again.
func (b *bed) restartAround(change func(dir string)) {
	for i := range b.nodes {
		b.stop(i)
	}
	time.Sleep(time.Second)
	for i, n := range b.nodes {
		change(n.cfg.DataDir)
		b.start(i)
	}
	b.settle()
	time.Sleep(70 * time.Second) // every node has loaded the new catalogue
}

// uploadSamples writes ten samples for the tenant a, and uploads them.
func (b *bed) uploadSamples(at time.Time) {
	b.write(0, "a", batch("m", 10, at.UnixMilli())...)
	time.Sleep(time.Second)
	for i := range b.nodes {
		b.cutTenant(i, "a")
	}
	for _, n := range b.nodes {
		_, err := n.node.Bucket.Shipper.Sync(b.t.Context())
		require.NoError(b.t, err)
	}
}

func TestRestoredNodesReadTheUploadsThatFollowedTheirBackups(t *testing.T) {
	testkit.Story(t)
	for _, nodes := range []int{1, 3} {
		t.Run(strconv.Itoa(nodes), func(t *testing.T) {
			inBubble(t, func(t *testing.T) { restoreAllNodes(t, nodes) })
		})
	}
}

func restoreAllNodes(t *testing.T, nodes int) {
	bucket := t.TempDir()
	withBucket := func(c *server.Config) {
		c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
	}
	b := slottedBed(t, nodes, nodes, fewSlots, withBucket)
	b.cli(0, "settings", "set", "history=read")
	requireCount := func(selector, want string, fromBucket bool) {
		t.Helper()
		for i := range b.nodes {
			out := b.cli(i, "query", "-t", "a", "-o", "json", "sum(count_over_time("+selector+"))")
			require.Contains(t, out, strconv.Quote(want))
			require.NotContains(t, out, "warnings")
			require.Equal(t, fromBucket, strings.Contains(out, "read from the bucket"), out)
		}
	}
	b.uploadSamples(time.Now().Add(-11 * time.Hour))
	b.restartAround(func(dir string) {
		_ = os.Remove(filepath.Join(dir, server.SocketName))
		require.NoError(t, os.CopyFS(dir+".backup", os.DirFS(dir)))
	})
	b.uploadSamples(time.Now().Add(-5 * time.Hour))
	b.restartAround(func(string) {})
	requireCount("m[1d]", "20", false)

	b.restartAround(func(dir string) {
		require.NoError(t, os.RemoveAll(dir))
		require.NoError(t, os.Rename(dir+".backup", dir))
	})
	requireCount("m[1d]", "20", true)

	b.write(0, "a", batch("m", 10, time.Now().UnixMilli())...)
	if nodes > 1 {
		b.grow(withBucket)
	}
	b.restartAround(func(string) {})
	requireCount("m[1d]", "30", true)
	requireCount("m[1h]", "10", false)
	requireCount("m[1d] offset 8h", "10", false)
}

func TestANodeWithoutTheClustersBucketWarnsAboutOldTimes(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		b.write(0, "a", batch("m", 1, time.Now().UnixMilli())...)
		query := func(text string) string { return b.cli(0, "query", "-t", "a", "-o", "json", text) }
		require.NotContains(t, query("m[30d]"), "warnings", "the cluster has no bucket")

		b.stop(2)
		b.nodes[2].cfg.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", t.TempDir())
		b.start(2)
		time.Sleep(20 * time.Second)
		require.Contains(t, query("m[3d]"), "n1 cannot read the cluster's bucket")
		require.NotContains(t, query("m[1h]"), "warnings")
		b.cli(0, "settings", "set", "history=off")
		require.NotContains(t, query("m[3d]"), "warnings")
	})
}
