//go:build integration

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/miniotest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/listing"
)

// rcloneRemote returns rclone's name for a bucket of miniotest.
func rcloneRemote(t *testing.T, conf string) string {
	field := func(name string) string { return matchIn(t, conf, name+`: "?([^",}]+)`) }
	return fmt.Sprintf(":s3,provider=Minio,endpoint='http://%s',access_key_id=%s,secret_access_key=%s:%s",
		field("endpoint"), field("access_key"), field("secret_key"), field("bucket"))
}

func listBlocks(t *testing.T, conf string) []catalogue.Block {
	inventory := listing.Inventory{Bucket: openBucket(t, conf)}
	require.NoError(t, inventory.List(t.Context()))
	require.NoError(t, inventory.Count(t.Context()))
	return inventory.Catalogue().Blocks
}

// TestMovingToAnotherBucketAsTheManualSays writes 100,000 series to real processes during the move. In the end, a new
// cluster reads all samples from the new bucket alone.
func TestMovingToAnotherBucketAsTheManualSays(t *testing.T) {
	testkit.Slowest(t)
	const metrics, seriesPerMetric = 20, 5000
	ctx, minio := t.Context(), miniotest.Start(t)
	testkit.Program(t, "rclone")
	former, next := minio.NewBucket(t, false), minio.NewBucket(t, true)
	file := filepath.Join(t.TempDir(), "objstore.yml")
	require.NoError(t, os.WriteFile(file, []byte(former), 0o600))
	f := newFleet(t, 3, func(c *fleet.Config) {
		c.Args = []string{"--objstore.config-file", file, "--tsdb.block-duration", "30s"}
	})
	await := func(what string, check func() error) {
		t.Helper()
		require.EventuallyWithT(t, func(c *assert.CollectT) { assert.NoError(c, check()) }, 10*time.Minute, 3*time.Second, what)
	}

	var acknowledged atomic.Int64
	sending, stop := context.WithCancel(ctx)
	var sender sync.WaitGroup
	defer stop()
	sender.Go(func() {
		timing.Every(sending, time.Second, func() {
			name := fmt.Sprint("m", acknowledged.Load()/seriesPerMetric%metrics)
			raw := snappy.Encode(nil, body(batch(name, seriesPerMetric, time.Now().UnixMilli())...))
			for attempt := 0; ctx.Err() == nil; attempt++ {
				if status, _ := f.Nodes[attempt%3].Post(ctx, http.DefaultClient, "a", raw, attempt); status/100 == 2 {
					break
				}
				time.Sleep(100 * time.Millisecond)
			}
			acknowledged.Add(seriesPerMetric)
		})
	})
	inventory := listing.Inventory{Bucket: openBucket(t, former)}
	awaitUpload := func() {
		blocks := -1
		await("another block is in the old bucket", func() error {
			if err := inventory.List(ctx); err != nil {
				return err
			}
			if err := inventory.Count(ctx); err != nil {
				return err
			}
			before := blocks
			blocks = len(inventory.Catalogue().Blocks)
			if before < 0 || blocks == before {
				return fmt.Errorf("it has %d", blocks)
			}
			return nil
		})
	}
	awaitUpload()
	remotes := strings.NewReplacer("old:metrics", rcloneRemote(t, former), "new:metrics", rcloneRemote(t, next))
	for _, line := range regexp.MustCompile(`(?m)^    \w.*`).FindAllString(sectionOf(t, "docs/bucket.md", "Move to another bucket"), -1) {
		words := strings.Fields(remotes.Replace(line))
		if words[0] == "muster" {
			await(line, func() error {
				_, err := f.Nodes[0].CLI(ctx, words[1:]...)
				return err
			})
			continue
		}
		rclone := exec.CommandContext(ctx, words[0], words[1:]...)
		rclone.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir()}
		out, err := rclone.CombinedOutput()
		require.NoError(t, err, "%s", out)
		awaitUpload()
		require.NoError(t, os.WriteFile(file, []byte(next), 0o600))
		for _, n := range slices.Backward(f.Nodes) {
			n.Stop()
			require.NoError(t, n.Start(ctx))
			require.NoError(t, n.AwaitReady(ctx))
		}
	}
	await("verify passes", func() error { return f.Nodes[0].Verify(ctx) })
	moved := listBlocks(t, next)
	for _, b := range listBlocks(t, former) {
		overlaps := func(other catalogue.Block) bool { return other.MinTime < b.MaxTime && b.MinTime < other.MaxTime }
		require.True(t, slices.ContainsFunc(moved, overlaps), "verify has passed, but the new bucket lacks the time of block %s", b.ID)
	}
	stop()
	sender.Wait()

	count := func(n *fleet.Node) error {
		var samples int64
		for i := range metrics {
			more, err := n.Sum(ctx, "a", fmt.Sprintf("sum(count_over_time(m%d[1h]))", i), time.Now())
			if err != nil {
				return err
			}
			samples += more
		}
		if samples != acknowledged.Load() {
			return fmt.Errorf("%d of %d samples", samples, acknowledged.Load())
		}
		return nil
	}
	await("the nodes have all samples", func() error { return count(f.Nodes[0]) })
	reader := newFleet(t, 1, func(c *fleet.Config) {
		c.Factor = 1
		c.Args = []string{"--objstore.config-file", file, "--store-gateway.all-clusters"}
	}).Nodes[0]
	_, err := reader.CLI(ctx, "tenant", "create", "a")
	require.NoError(t, err)
	await("the new bucket has all samples", func() error {
		if _, err := reader.Admin(ctx, http.MethodPost, "/api/v1/imports/a", nil, nil); err != nil { // lists the bucket
			return err
		}
		return count(reader)
	})
	await("no loss is reported", func() error { return f.Nodes[0].Verify(ctx) })
	t.Logf("%d samples", acknowledged.Load())
}
