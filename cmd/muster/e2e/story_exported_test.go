package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestATenantsOwnTenantLabel writes series that have their own tenant_id label: the tenant "shop"
// counts orders by customer. The series must remain distinct in tenant queries, in operator
// queries, in the StoreAPI and in the bucket.
func TestATenantsOwnTenantLabel(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) {
			c.BlockDuration = 10 * time.Second
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		})
		now := time.Now().UnixMilli()
		b.write(0, "shop",
			sample{labels.FromStrings("__name__", "orders_total", "tenant_id", "acme"), now, 100},
			sample{labels.FromStrings("__name__", "orders_total", "tenant_id", "globex"), now, 37})

		at := fmt.Sprintf("sum(last_over_time(orders_total[1h] @ %d))", now/1000+5)
		for i := range b.nodes {
			require.Equal(t, map[string]float64{`{tenant_id="acme"}`: 100, `{tenant_id="globex"}`: 37}, b.query(i, "-t", "shop", at+" by (tenant_id)"))
			require.Equal(t, map[string]float64{`{tenant_id="shop"}`: 137}, b.query(i, "--all-tenants", at+" by (tenant_id)"))
			require.Equal(t, map[string]float64{`{exported_tenant_id="acme"}`: 100, `{exported_tenant_id="globex"}`: 37}, b.query(i, "--all-tenants", at+" by (exported_tenant_id)"))
			require.Equal(t, map[string]float64{
				`{__name__="orders_total", exported_tenant_id="acme", tenant_id="shop"}`:   100,
				`{__name__="orders_total", exported_tenant_id="globex", tenant_id="shop"}`: 37,
			}, b.storeDoor(i, "orders_total"))
		}
		testkit.Eventually(b.t, "both series are in the bucket", func() error {
			want := map[string]float64{}
			cluster := b.nodes[0].node.Cluster.State().Cluster().GetId()
			want[fmt.Sprintf(`{__name__="orders_total", exported_tenant_id="acme", receive_replica=%q, tenant_id="shop"}`, cluster)] = 100
			want[fmt.Sprintf(`{__name__="orders_total", exported_tenant_id="globex", receive_replica=%q, tenant_id="shop"}`, cluster)] = 37
			got, err := inBucket(bucket)
			if err != nil || !maps.Equal(got, want) {
				return fmt.Errorf("%v, want %v (%w)", got, want, err)
			}
			return nil
		})
	})
}

func TestALateBlockRepeatsAnExportedSeriesOfThreeReplicas(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) {
			c.BlockDuration = 10 * time.Second
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		})
		awaitSamples := func(want int) {
			testkit.Eventually(t, "the block is uploaded", func() error {
				if got := uploadedSamples(t, bucket); got != want {
					return fmt.Errorf("the bucket has %d samples, want %d", got, want)
				}
				return nil
			})
		}
		start, ls := time.Now().Truncate(10*time.Second).UnixMilli(), labels.FromStrings("__name__", "m", "exported_tenant_id", "x")
		b.write(0, "shop", sample{ls, start + 2, 1}, sample{labels.FromStrings("__name__", "unchanged"), start, 1})
		awaitSamples(2)
		b.write(0, "shop", sample{ls, start + 1, 1})
		awaitSamples(2 + 2)
		got, err := inBucket(bucket)
		require.NoError(t, err)
		require.Len(t, got, 2)
		require.Contains(t, fmt.Sprint(got), `{__name__="m", exported_tenant_id="x"`)
	})
}

// storeDoor queries node i as a Thanos Querier does, and returns the last value of each series.
func (b *bed) storeDoor(i int, metric string) map[string]float64 {
	b.t.Helper()
	conn, err := dialGRPC(b.nodes[i].cfg.GRPC, insecure.NewCredentials())
	require.NoError(b.t, err)
	defer conn.Close()
	stream, err := storepb.NewStoreClient(conn).Series(b.t.Context(), &storepb.SeriesRequest{
		MaxTime: 1 << 60, WithoutReplicaLabels: []string{"receive_replica"},
		Matchers: []*storepb.LabelMatcher{{Type: storepb.LabelMatcher_EQ, Name: "__name__", Value: metric}},
	})
	require.NoError(b.t, err)
	got := map[string]float64{}
	for {
		resp, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return got
		}
		require.NoError(b.t, err)
		name := labels.NewScratchBuilder(4)
		for _, l := range resp.GetSeries().GetLabels() {
			name.Add(l.GetName(), l.GetValue())
		}
		for _, c := range resp.GetSeries().GetChunks() {
			chunk, err := chunkenc.FromData(chunkenc.EncXOR, c.GetRaw().GetData())
			require.NoError(b.t, err)
			got[name.Labels().String()] = newest(chunk.Iterator(nil))
		}
	}
}

// newest returns the value of the last sample of a chunk iterator.
func newest(it chunkenc.Iterator) (v float64) {
	for it.Next() == chunkenc.ValFloat {
		_, v = it.At()
	}
	return v
}

// inBucket returns the last value of each series in the bucket. As in a Store Gateway, a block's
// external labels overwrite series labels of the same name.
func inBucket(bucket string) (map[string]float64, error) {
	metas, err := filepath.Glob(filepath.Join(bucket, "*", "meta.json"))
	got := map[string]float64{}
	for _, file := range metas {
		err = errors.Join(err, readShipped(filepath.Dir(file), got))
	}
	return got, err
}

func readShipped(dir string, into map[string]float64) (err error) {
	external, err := externalOf(dir)
	if err != nil {
		return err
	}
	block, err := promtsdb.OpenBlock(nil, dir, nil, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, block.Close()) }()
	q, err := promtsdb.NewBlockQuerier(block, block.MinTime(), block.MaxTime())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	set := q.Select(context.Background(), false, nil, labels.MustNewMatcher(labels.MatchNotEqual, "__name__", ""))
	for set.Next() {
		name := labels.NewBuilder(set.At().Labels())
		for k, v := range external {
			name.Set(k, v)
		}
		into[name.Labels().String()] = newest(set.At().Iterator(nil))
	}
	return set.Err()
}

func externalOf(dir string) (map[string]string, error) {
	raw, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err != nil {
		return nil, err
	}
	var m struct {
		Thanos struct{ Labels map[string]string }
	}
	err = json.Unmarshal(raw, &m)
	return m.Thanos.Labels, err
}
