package prom

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/reader"
	"github.com/muster-metrics/muster/ship/recheck"
)

// uploadFiles uploads whole blocks.
func (k *testBucket) uploadFiles(blocks ...apitest.Block) *testBucket {
	dir := k.t.TempDir()
	for _, b := range blocks {
		require.NoError(k.t, b.Write(dir))
		for _, name := range []string{"/index", "/chunks/000001", "/meta.json"} {
			data, err := os.ReadFile(filepath.Join(dir, b.ID.String()+name))
			require.NoError(k.t, err)
			require.NoError(k.t, k.Bucket.Upload(k.t.Context(), b.ID.String()+name, bytes.NewReader(data)))
		}
	}
	return k
}

// readers returns a cluster that was created 100 days ago and reads the given objects without a gateway.
func (k *testBucket) readers(nodes int, objects objstore.Bucket, cacheBytes int64, change ...func(*Config)) *testCluster {
	t := k.t
	cache := reader.New(reader.Config{
		Bucket: objects, Dir: t.TempDir(), Limits: reader.Usage{Disk: cacheBytes, Heap: 1 << 30, Files: 100}, HasSpace: func(int64) bool { return true },
	})
	t.Cleanup(cache.Close)
	k.pages = cache
	rechecks := recheck.New(recheck.Config{
		Verify: cache.Verify, CheckBucket: func(context.Context) error { return nil }, Catalogue: k.Latest, Log: slog.New(slog.DiscardHandler),
	})
	var running sync.WaitGroup
	running.Go(func() { _ = rechecks.Run(t.Context()) })
	t.Cleanup(running.Wait)
	client, err := history.New(history.Config{Rechecks: rechecks, Cache: cache, Catalogue: k.Cache, Holdings: &k.holdings})
	require.NoError(t, err)
	b := k.clusterWith(nodes, client, change...)
	settings := state.DefaultSettings()
	settings.History = state.HistoryRead
	b.ApplyAt(ms(100*oneDay), &clusterpb.PutSettings{Settings: settings})
	return b
}

// A clusterFunc returns a cluster whose bucket has exactly a gateway's blocks.
type clusterFunc func(t *testing.T, nodes int, g *apitest.Gateway, change ...func(*Config)) *testCluster

func directCluster(t *testing.T, nodes int, g *apitest.Gateway, change ...func(*Config)) *testCluster {
	k := newTestBucket(t).uploadFiles(g.Blocks()...).list()
	return k.readers(nodes, k.Bucket, 1<<30, change...)
}

// inBothWays runs a test on the virtual clock, with a Store Gateway and with direct reads.
func inBothWays(t *testing.T, test func(*testing.T, clusterFunc)) {
	for name, newCluster := range map[string]clusterFunc{"gateway": gatewayCluster, "direct": directCluster} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) { test(t, newCluster) })
		})
	}
}

// faultyBucket fails the requests for ranges.
type faultyBucket struct {
	objstore.Bucket
	fault func(context.Context) error
	calls atomic.Int64
}

func (b *faultyBucket) GetRange(ctx context.Context, _ string, _, _ int64) (io.ReadCloser, error) {
	b.calls.Add(1)
	return nil, b.fault(ctx)
}

func TestOnlyOldQueriesNeedTheBucket(t *testing.T) {
	hang := func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}
	for text, fault := range map[string]func(context.Context) error{
		"access denied":                   func(context.Context) error { return errors.New("access denied") },
		"the bucket sent no response for": hang,
	} {
		testkit.Bubble(t, func(t *testing.T) {
			k := newTestBucket(t).uploadFiles(blockOf("a", "n1", seriesAt("", 20*oneDay))).list()
			objects := &faultyBucket{Bucket: k.Bucket, fault: fault}
			b := k.readers(3, objects, 1<<30)
			b.write(b.AddTenant("a"), labels.FromStrings("__name__", "m"), sample{ms(time.Minute), 1})
			m := b.members[0]
			requireValue(t, m, "a", "sum(count_over_time(m[1d]))", 1)
			require.Zero(t, objects.calls.Load())
			require.Contains(t, m.query("a", countAll).requireIncomplete(t), text)
			require.Contains(t, ask(t, m.api.Tenant("a"), "labels", "").requireIncomplete(t), text)
			require.Empty(t, m.api.cfg.History.DirectStatus().Damage)
		})
	}
}

func TestADeletedBlockIsReplacedFromANewCatalogue(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		older, newer := blockOf("a", "n1", seriesAt("", 40*oneDay)), blockOf("a", "n1", seriesAt("", 30*oneDay))
		b := directCluster(t, 3, apitest.NewGateway(t, older, newer))
		b.AddTenant("a")
		k, m := b.bucket, b.members[0]
		require.NoError(t, k.Bucket.Delete(t.Context(), older.ID.String()+"/index"))
		require.Contains(t, m.query("a", countAll).requireIncomplete(t), older.ID.String()+" is damaged: index does not exist")
		require.Empty(t, m.api.cfg.History.DirectStatus().Damage)
		time.Sleep(2 * recheck.Delay)
		require.Len(t, m.api.cfg.History.DirectStatus().Damage, 1)

		compacted := blockOf("a", "n1", older.Series[0], newer.Series[0])
		compacted.Sources = []ulid.ULID{older.ID, newer.ID}
		// Another node lists the bucket.
		k.Cache = &catalogue.Cache{Bucket: k.Bucket, Path: filepath.Join(t.TempDir(), "catalogue"), Cluster: k.Cluster, Now: k.Now, Log: slog.New(slog.DiscardHandler)}
		k.uploadFiles(compacted).list()
		requireValue(t, m, "a", countAll, 2)
		require.Empty(t, m.api.cfg.History.DirectStatus().Damage)
	})
}

func TestDirectReadsWithAStaleCatalogueWarn(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := directCluster(t, 3, apitest.NewGateway(t, blockOf("a", "n1", seriesAt("", 40*oneDay))))
		b.AddTenant("a")
		b.bucket.Now = func() time.Time { return base.Add(time.Hour) }
		b.members[0].query("a", countAll).requireValueAndWarning(t, 1, "out of date")
		requireValue(t, b.members[0], "a", "sum(count_over_time(m[1d]))", 0)
	})
}

func TestAQueryThatExceedsTheCacheIsNotWorthARetry(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		k := newTestBucket(t).uploadFiles(blockOf("a", "n1", seriesAt("", 20*oneDay))).list()
		b := k.readers(3, k.Bucket, 1000)
		b.AddTenant("a")
		got := b.members[0].query("a", countAll)
		require.Equal(t, http.StatusUnprocessableEntity, got.code)
		require.Contains(t, got.Error, "--bucket.cache-size")
	})
}
