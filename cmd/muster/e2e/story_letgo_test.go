package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// TestAFormerOwnerLetsMovedSeriesGo joins a node. Series that move to it also stay in the head of
// their former owner until that node evicts them, which must happen long before the regular head
// compaction.
func TestAFormerOwnerLetsMovedSeriesGo(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		soon := func(c *server.Config) {
			c.EvictMoved = server.EvictMovedConfig{MinSeries: -1, Interval: 100 * time.Millisecond, QuietTime: 400 * time.Millisecond}
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		}
		b := slottedBed(t, 3, 3, fewSlots, soon)
		now := formerOwnersLetGo(t, b, bucket, soon)
		whatWasLetGoStaysSo(t, b, now)
		b.audit()
	})
}

const movedSeries = 300 // number of series that the test writes, each with three samples

func formerOwnersLetGo(t *testing.T, b *bed, bucket string, soon func(*server.Config)) (now int64) {
	const series = movedSeries
	now = time.Now().UnixMilli()
	b.write(0, "a", batch("m", series, now-2000)...)
	b.write(1, "a", batch("m", series, now-3000)...) // out-of-order samples
	testkit.Eventually(b.t, "all replicas have all", func() error {
		if n := b.inMemory("a"); n != 3*series {
			return fmt.Errorf("%d series in memory, want %d", n, 3*series)
		}
		return nil
	})

	b.grow(soon)
	b.settle()
	b.write(2, "a", batch("m", series, now-1000)...)
	// Eventually each series is in memory only on its current owners.
	r := b.nodes[0].node.Cluster.State().Rings()[0]
	owned := make([]int, len(b.nodes))
	for _, s := range batch("m", series, now) {
		for _, i := range b.owners(r, "a", s.labels) {
			owned[i]++
		}
	}
	moved := owned[len(owned)-1] // number of series that moved to the new node
	require.Greater(t, moved, 30)
	testkit.Eventually(b.t, "former owners let go", func() error {
		for i, want := range owned {
			if n := b.seriesOn(i, "a"); n != want {
				return fmt.Errorf("%d series in the memory of n%d, want %d", n, i+1, want)
			}
		}
		return nil
	})
	require.Equal(t, 3*series, b.inMemory("a"))
	b.requireAllTenantSamples(now, 3*series)
	// Evicted series are written to blocks, which are uploaded like any other block.
	for i := range b.nodes {
		_, err := b.nodes[i].node.Bucket.Shipper.Sync(t.Context())
		require.NoError(t, err)
	}
	require.GreaterOrEqual(t, uploadedSamples(t, bucket), moved)
	require.LessOrEqual(t, uploadedSamples(t, bucket), 3*moved, "only the samples of moved series are in blocks")
	return now
}

// whatWasLetGoStaysSo checks that evicted series do not return to memory after a restart. The
// tenant then moves to its own ring, and the nodes outside that ring must evict all its series.
func whatWasLetGoStaysSo(t *testing.T, b *bed, now int64) {
	had := b.seriesOn(0, "a")
	b.stop(0)
	b.start(0)
	b.settle()
	require.Equal(t, had, b.seriesOn(0, "a"))
	b.requireAllTenantSamples(now, 3*movedSeries)
	b.cli(1, "ring", "create", "hard", "--tenants", "a", "--nodes", "n1,n2", "--replication-factor", "2")
	testkit.Eventually(b.t, "all but two nodes let the tenant go", func() error {
		for i := 2; i < len(b.nodes); i++ {
			if n := b.seriesOn(i, "a"); n != 0 {
				return fmt.Errorf("%d series in the memory of n%d", n, i+1)
			}
		}
		return nil
	})
	b.requireAllTenantSamples(now, 3*movedSeries)
}

// requireAllTenantSamples requires a query on every node to return all samples of tenant "a".
func (b *bed) requireAllTenantSamples(now int64, samples int) {
	b.t.Helper()
	at := fmt.Sprint(now/1000 + 5)
	for i := range b.nodes {
		require.Equal(b.t, map[string]float64{"{}": float64(samples)}, b.query(i, "-t", "a", "--time", at, "sum(count_over_time(m[1h]))"), "n%d", i+1)
	}
}

// seriesOn returns the number of a tenant's series in memory on node i.
func (b *bed) seriesOn(i int, tenant string) int {
	var tn *clusterpb.Tenant
	testkit.Eventually(b.t, "n1 knows the tenant", func() error {
		if tn = b.nodes[i].node.Cluster.State().Tenant(tenant); tn == nil {
			return fmt.Errorf("n%d does not know %s", i+1, tenant)
		}
		return nil
	})
	return int(b.nodes[i].node.TSDB.Series(tsdb.Key{Tenant: tenant, Incarnation: tn.GetIncarnation()}))
}

// inMemory returns the number of a tenant's series in memory, summed over all nodes.
func (b *bed) inMemory(tenant string) (n int) {
	for i := range b.nodes {
		n += b.seriesOn(i, tenant)
	}
	return n
}

func bucketMetas(t *testing.T, bucket string) (metas []promtsdb.BlockMeta) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(bucket, "*", "meta.json"))
	require.NoError(t, err)
	for _, file := range files {
		raw, err := os.ReadFile(file)
		require.NoError(t, err)
		var m promtsdb.BlockMeta
		require.NoError(t, json.Unmarshal(raw, &m))
		metas = append(metas, m)
	}
	return metas
}
