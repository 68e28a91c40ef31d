package prom

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/reader"
	"github.com/muster-metrics/muster/tsdb"
)

const oneDay = 24 * time.Hour

// seriesAt returns a series m with the given labels, and with one sample for each age.
func seriesAt(pairs string, ages ...time.Duration) apitest.BlockSeries {
	c := chunkenc.NewXORChunk()
	app, _ := c.Appender()
	for _, age := range ages {
		app.Append(0, ms(age), 1)
	}
	return apitest.BlockSeries{
		Labels: labels.FromStrings(append([]string{"__name__", "m"}, strings.Fields(pairs)...)...),
		Chunk:  chunks.Meta{MinTime: ms(ages[0]), MaxTime: ms(ages[len(ages)-1]), Chunk: c},
	}
}

// ownCluster is the ID of each test cluster.
var ownCluster = strings.Repeat("0a", 16)

func idOfAge(age time.Duration) ulid.ULID { return ulid.MustNewDefault(base.Add(-age)) }

// blockOf returns a block that was uploaded two hours ago.
func blockOf(tenant, replica string, series ...apitest.BlockSeries) apitest.Block {
	external := labels.NewBuilder(labels.EmptyLabels()).Set("tenant_id", tenant).Set("receive_replica", replica)
	return apitest.Block{ID: idOfAge(2 * time.Hour), External: external.Labels(), Series: series}
}

// testBucket is a bucket with the meta.json files of blocks, and the catalogue that all members share.
type testBucket struct {
	*catalogue.Cache
	t         *testing.T
	inventory listing.Inventory
	holdings  testHoldings
	pages     *reader.Cache // set by readers
}

func newTestBucket(t *testing.T, blocks ...apitest.Block) *testBucket {
	objects, cluster := objstore.NewInMemBucket(), func() string { return ownCluster }
	k := &testBucket{t: t, Cache: &catalogue.Cache{
		Bucket: objects, Path: filepath.Join(t.TempDir(), "catalogue"), Cluster: cluster, Now: func() time.Time { return base }, Log: slog.New(slog.DiscardHandler),
	}}
	k.inventory.Bucket, k.inventory.Uploads = objects, &layout.Uploads{Bucket: objects, Cluster: cluster, Store: "s"}
	k.inventory.Header = catalogue.Header{Cluster: ownCluster, ListedMs: ms(0), Labels: catalogue.Labels{Tenant: "tenant_id", Replica: "receive_replica"}}
	k.upload(blocks...)
	return k
}

func (k *testBucket) upload(blocks ...apitest.Block) {
	for _, b := range blocks {
		b.UploadMeta(k.t, k.Bucket)
	}
}

func (k *testBucket) mark(blocks ...apitest.Block) {
	for _, b := range blocks {
		require.NoError(k.t, k.Bucket.Upload(k.t.Context(), b.ID.String()+"/deletion-mark.json", strings.NewReader("{}")))
	}
}

// record attributes blocks to a tenant's nodes, and lists the bucket.
func (k *testBucket) record(key tsdb.Key, blocks ...apitest.Block) {
	for _, b := range blocks {
		require.NoError(k.t, k.inventory.Uploads.Note(k.t.Context(), layout.Source{Tenant: key.Tenant, Incarnation: key.Incarnation}, []ulid.ULID{b.ID}, nil))
	}
	k.inventory.Clear()
	k.list()
}

func (k *testBucket) list() *testBucket {
	ctx := k.t.Context()
	require.NoError(k.t, errors.Join(k.inventory.List(ctx), k.inventory.Count(ctx), k.Publish(ctx, k.inventory.Catalogue())))
	return k
}

// cluster returns a cluster that was created 100 days ago and reads the bucket from the given addresses.
func (k *testBucket) cluster(nodes int, addresses string, change ...func(*Config)) *testCluster {
	t := k.t
	shards, err := history.ParseAddresses([]string{addresses})
	require.NoError(t, err)
	client, err := history.New(history.Config{Shards: shards, Catalogue: k.Cache, Holdings: &k.holdings})
	require.NoError(t, err)
	done := make(chan error)
	go func() { done <- client.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, errors.Join(<-done, client.Close())) })
	return k.clusterWith(nodes, client, change...)
}

func (k *testBucket) clusterWith(nodes int, client *history.Client, change ...func(*Config)) *testCluster {
	b := newTestClusterAt(k.t, base.Add(-100*oneDay), nodes, 3, append(change, func(c *Config) { c.History = client })...)
	b.bucket = k
	return b
}

// gatewayCluster returns a cluster whose catalogue has exactly the gateway's blocks.
func gatewayCluster(t *testing.T, nodes int, g *apitest.Gateway, change ...func(*Config)) *testCluster {
	return newTestBucket(t, g.Blocks()...).list().cluster(nodes, g.Address, change...)
}
