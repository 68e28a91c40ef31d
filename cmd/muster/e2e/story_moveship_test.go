package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestBlocksLeaveWhileTheirTenantMoves moves a tenant back and forth between two rings under
// writes. Each node that loses the tenant's series writes them to blocks and uploads them,
// while new samples go to it again or to other nodes. No write is refused and
// every node returns all acknowledged samples. Once all samples are in blocks, the bucket holds
// exactly the samples that a query returns.
func TestBlocksLeaveWhileTheirTenantMoves(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		b := slottedBed(t, 5, 3, fewSlots, func(c *server.Config) {
			c.EvictMoved = server.EvictMovedConfig{MinSeries: -1, Interval: 100 * time.Millisecond, QuietTime: 300 * time.Millisecond}
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		})
		in := map[string][]int{"a": {0, 1, 2}, "b": {2, 3, 4}}
		b.cli(0, "ring", "create", "a", "--tenants", "team,others", "--nodes", "n1,n2,n3", "--slots", "64")
		b.cli(0, "ring", "create", "b", "--tenants", "more", "--nodes", "n3,n4,n5", "--slots", "64")
		p := b.writeInBackground("team", 20, 0, 1, 2, 3, 4)
		defer p.stop()
		p.awaitWrites(20)
		for _, to := range []string{"b", "a", "b"} {
			b.cli(1, "tenant", "set", "team", "--ring", to)
			b.routesClosed("team")
			testkit.Eventually(b.t, "who is not in ring "+to+" lets go", func() error {
				for i := range b.nodes {
					if n := b.seriesOn(i, "team"); !slices.Contains(in[to], i) && n > 0 {
						return fmt.Errorf("%d series in the memory of n%d", n, i+1)
					}
				}
				return nil
			})
			b.ship()
			p.awaitWrites(20)
		}
		p.stopUnrefused()
		p.complete(0, 1, 2, 3, 4)
		b.cutAndShip("team")
		shipped := 0
		for _, n := range samplesInBucket(t, bucket, "team")[b.nodes[0].node.Cluster.State().Cluster().GetId()] {
			shipped += n
		}
		require.Equal(t, map[string]float64{"{}": float64(shipped)}, b.query(0, "-t", "team", "--time", fmt.Sprint(time.Now().Add(time.Hour).Unix()), `sum(count_over_time({__name__=~".+"}[1d]))`))
		require.Empty(t, slices.DeleteFunc(blockLevels(t, bucket), func(level int) bool { return level == 1 }))
		b.audit()
	})
}

// ship makes every node upload its pending blocks.
func (b *bed) ship() {
	b.t.Helper()
	for _, n := range b.nodes {
		_, err := n.node.Bucket.Shipper.Sync(b.t.Context())
		require.NoError(b.t, err)
	}
}

func blockLevels(t *testing.T, bucket string) (levels []int) {
	for _, m := range bucketMetas(t, bucket) {
		levels = append(levels, m.Compaction.Level)
	}
	return levels
}

// samplesInBucket counts the samples of each series of a tenant, by replica label. A sample that is
// in two blocks of the same replica counts once.
func samplesInBucket(t *testing.T, bucket, tenant string) map[string]map[string]int {
	t.Helper()
	times := map[string]map[string]map[int64]bool{}
	for _, m := range bucketMetas(t, bucket) {
		dir := filepath.Join(bucket, m.ULID.String())
		of := thanosLabels(t, filepath.Join(dir, "meta.json"))
		require.Equal(t, tenant, of["tenant_id"])
		if times[of["receive_replica"]] == nil {
			times[of["receive_replica"]] = map[string]map[int64]bool{}
		}
		readBlock(t, dir, times[of["receive_replica"]])
	}
	out := map[string]map[string]int{}
	for replica, series := range times {
		out[replica] = map[string]int{}
		for name, at := range series {
			out[replica][name] = len(at)
		}
	}
	return out
}

func readBlock(t *testing.T, dir string, into map[string]map[int64]bool) {
	t.Helper()
	block, err := promtsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(t, err)
	defer block.Close()
	q, err := promtsdb.NewBlockChunkQuerier(block, 0, 1<<60)
	require.NoError(t, err)
	defer q.Close()
	set := promstorage.NewSeriesSetFromChunkSeriesSet(q.Select(context.Background(), true, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+")))
	for set.Next() {
		name := set.At().Labels().String()
		if into[name] == nil {
			into[name] = map[int64]bool{}
		}
		for it := set.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
			into[name][it.AtT()] = true
		}
	}
	require.NoError(t, set.Err())
}

// thanosLabels returns the external labels in a block's meta.json.
func thanosLabels(t *testing.T, file string) map[string]string {
	t.Helper()
	var m struct {
		Thanos struct{ Labels map[string]string }
	}
	require.NoError(t, json.Unmarshal([]byte(readText(t, file)), &m))
	return m.Thanos.Labels
}
