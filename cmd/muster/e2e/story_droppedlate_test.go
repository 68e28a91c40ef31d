package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// n1 and n2 acknowledge late samples in dropped times and upload them, but the Store Gateway has not
// loaded the block. n3 is repaired, n2 copies its samples after the loss of its disk, and n1 stops.
func TestALateSampleInDroppedTimesIsNotHiddenUntilTheGatewayLoadsIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket, g := t.TempDir(), apitest.NewGateway(t)
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
			c.StoreGateway.Shards, c.RepairSettle = [][]string{{g.Address}}, 500*time.Millisecond
		})
		now := time.Now()
		late := now.Add(-10 * time.Hour)
		b.write(0, "a", batch("live", 1, now.UnixMilli())...)
		cluster := b.nodes[0].node.Cluster
		resp, err := cluster.Propose(t.Context(), &clusterpb.Command{Change: &clusterpb.Command_DropBlocks{DropBlocks: &clusterpb.DropBlocks{
			Tenants: []*clusterpb.TenantDrops{{
				Tenant: "a", Incarnation: cluster.State().Tenant("a").GetIncarnation(), Drops: &clusterpb.Drops{BeforeMs: now.Add(-6 * time.Hour).UnixMilli()},
			}},
		}}})
		require.NoError(t, err)
		require.Nil(t, resp.GetRefusal())

		b.stop(2)
		b.write(0, "a", batch("m", 20, late.UnixMilli())...)
		for i := range 2 {
			b.cutTenant(i, "a")
		}
		for i := range 2 {
			_, err := b.nodes[i].node.Bucket.Shipper.Sync(t.Context())
			require.NoError(t, err)
		}
		b.start(2)
		b.settle()
		expr := fmt.Sprintf("count(m @ %d) or vector(0)", late.Unix()+1)
		require.Equal(t, map[string]float64{"{}": 20}, b.query(2, "-t", "a", expr))

		b.stop(1)
		require.NoError(t, os.RemoveAll(b.nodes[1].cfg.DataDir))
		b.start(1)
		token := strings.TrimSpace(b.cli(0, "token", "create", "--role", "node"))
		b.cli(1, "cluster", "join", "--replace", "--token", token, b.nodes[0].node.Door.Addr().String())
		testkit.Until(t, "n2 has copied its samples", func() bool {
			return len(matches(t, filepath.Join(b.nodes[1].cfg.DataDir, "backfill.json"))) > 0
		})
		b.settle()

		b.stop(0)
		var out string
		testkit.Eventually(t, "n3 responds", func() error {
			var msg string
			var code int
			if out, msg, code = b.try(2, "query", "-o", "json", "-t", "a", expr); code != 0 {
				return errors.New(msg)
			}
			return nil
		})
		require.Less(t, time.Since(now), 15*time.Minute, "the gateway need not have loaded the block")
		if !strings.Contains(out, `"warnings"`) {
			require.Contains(t, out, `"20"`, "a result without warnings has every acknowledged sample")
		}
	})
}
