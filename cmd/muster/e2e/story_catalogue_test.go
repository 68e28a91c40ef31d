package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore/providers/filesystem"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// receiverBlock adds the meta.json of another system's block with one sample to a bucket's directory.
func receiverBlock(t *testing.T, dir, tenant string, at time.Time) apitest.Block {
	chunk, err := chunks.ChunkFromSamples(chunks.GenerateSamples(int(at.UnixMilli()), 1))
	require.NoError(t, err)
	objects, err := filesystem.NewBucket(dir)
	require.NoError(t, err)
	b := apitest.Block{
		ID: ulid.MustNewDefault(at), External: labels.FromStrings("tenant_id", tenant, "receive_replica", "receive-0"),
		Series: []apitest.BlockSeries{{Labels: labels.FromStrings("__name__", "old"), Chunk: chunk}},
	}
	b.UploadMeta(t, objects)
	return b
}

// relist gives all nodes a catalogue of the bucket's current blocks.
func (b *bed) relist() {
	testkit.Eventually(b.t, "the bucket is listed", func() error { return b.nodes[0].node.Cleaner.Relist(b.t.Context(), "") })
	for _, n := range b.nodes {
		require.NoError(b.t, n.node.Bucket.Catalogue.Load(b.t.Context()))
	}
}

// shows waits until a command prints a text.
func (b *bed) shows(i int, want string, args ...string) {
	b.t.Helper()
	testkit.Eventually(b.t, want, func() error {
		if out, msg, _ := b.try(i, args...); !strings.Contains(out+msg, want) {
			return fmt.Errorf("%s%s", out, msg)
		}
		return nil
	})
}

func TestEveryNodeChecksTheGatewayAgainstTheCatalogue(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				dir := t.TempDir() + "/bucket"
				first, second := receiverBlock(t, dir, "a", time.Now().Add(-48*time.Hour)), receiverBlock(t, dir, "a", time.Now().Add(-24*time.Hour))
				g := apitest.NewGateway(t, first)
				b := slottedBed(t, nodes, 3, fewSlots, func(c *server.Config) {
					c.Bucket, c.StoreGateway.Shards = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", dir), [][]string{{g.Address}}
				})
				b.write(0, "a", batch("m", 1, time.Now().UnixMilli())...)
				history, last := []string{"query", "-t", "a", "count_over_time(old[3d]) * 111"}, nodes-1
				for i := range nodes {
					b.shows(i, "no Store Gateway serves 1 of the 2 required blocks", history...)
				}
				b.shows(last, "! no Store Gateway serves block "+second.ID.String(), "cluster", "status")
				b.shows(last, "2 blocks (a ", "cluster", "status")
				b.shows(last, second.ID.String(), "cluster", "verify")
				var status clusterstatus.Status
				out, _, _ := b.try(last, "cluster", "status", "-o", "json")
				require.NoError(t, json.Unmarshal([]byte(out), &status))
				metrics := map[string]float64{}
				for i := range nodes {
					b.eachMetric(t, i, func(ls labels.Labels, v float64) { metrics[ls.Get("__name__")] += v })
				}
				require.EqualValues(t, 1, *status.Bucket.UnservedBlocks)
				require.EqualValues(t, 1, metrics["muster_bucket_unserved_blocks"])
				require.EqualValues(t, status.Bucket.TenantBytes["a"], metrics["muster_bucket_tenant_bytes"])
				require.Less(t, metrics["muster_bucket_catalogue_age_seconds"], 3600.0)

				// An unmounted bucket does not empty the catalogue, and a node restarts with its copy.
				require.NoError(t, os.Rename(dir, dir+".away"))
				require.Error(t, b.nodes[0].node.Cleaner.Relist(t.Context(), ""))
				b.stop(last)
				b.start(last)
				b.shows(last, "no Store Gateway serves 1 of the 2 required blocks", history...)
				require.NoError(t, os.Rename(dir+".away", dir))

				g.SetBlocks(first, second)
				g.Restart(apitest.Flags{})
				b.shows(last, "222", history...)
				b.shows(last, `"unserved_blocks": 0`, "cluster", "status", "-o", "json")
			})
		})
	}
}
