package catalogue

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func openCache(objects objstore.Bucket, dir, cluster string) *Cache {
	c := &Cache{Bucket: objects, Path: filepath.Join(dir, "catalogue"), Cluster: func() string { return cluster }, Now: time.Now, Log: slog.New(slog.DiscardHandler)}
	c.Open()
	return c
}

func listedIn(d time.Duration) *Catalogue {
	return New(Header{Cluster: "c", ListedMs: time.Now().Add(d).UnixMilli()}, []Block{
		{ID: ulid.Make(), Tenant: "b", Stream: 1 << 63, MaxTime: 2, Owner: 7, Imported: true}, {ID: ulid.Make(), Tenant: "a", CoveredBy: ulid.Make()},
	})
}

func TestNodesFollowTheNewestCatalogueAndKeepIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		objects, dir := objstore.NewInMemBucket(), t.TempDir()
		follower := openCache(objects, dir, "c")
		go follower.Run(t.Context())
		publish := func(c *Catalogue) *Catalogue {
			require.NoError(t, openCache(objects, t.TempDir(), "c").Publish(t.Context(), c))
			time.Sleep(2 * pollInterval)
			return c
		}
		publish(listedIn(24 * time.Hour))
		_, err := follower.Current("")
		require.ErrorIs(t, err, ErrStale, "the lister's clock was ahead")
		newest := publish(listedIn(0))
		publish(listedIn(-10 * time.Minute)) // a slower lister finishes last
		require.Equal(t, newest, follower.Latest())
		require.Equal(t, newest, openCache(nil, dir, "c").Latest())
		require.Nil(t, openCache(nil, dir, "other").Latest())
	})
}

func TestAPartOfACatalogueIsNeverUsed(t *testing.T) {
	data, err := listedIn(0).encode()
	require.NoError(t, err)
	objects, dir := objstore.NewInMemBucket(), t.TempDir()
	for size := range data {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "catalogue"), data[:size], 0o600))
		c := openCache(objects, dir, "c")
		require.NoError(t, objects.Upload(t.Context(), c.object(), bytes.NewReader(data[:size])))
		require.Error(t, c.Load(t.Context()), size)
		require.Nil(t, c.Latest(), size)
	}
}

func TestHeartbeatsPutACatalogueInDoubt(t *testing.T) {
	c := listedIn(0)
	members := []*clusterpb.Health{{}, {Report: &clusterpb.Report{Node: "n2", BucketId: "x", Catalogue: &clusterpb.CatalogueStatus{Imports: map[string]int64{"a": c.ListedMs, "b": c.ListedMs + 1}}}}}
	require.NoError(t, c.Doubt("a", "x", members))
	require.ErrorIs(t, c.Doubt("b", "x", members), ErrMissedImport)
	require.ErrorContains(t, c.Doubt("a", "y", members), "different bucket than n2")
	require.Error(t, c.Doubt("a", "w", members, "w", "x"), "n2 is up, and would adopt w in this bucket")
	members[1].LastContactMs = time.Hour.Milliseconds()
	require.NoError(t, c.Doubt("a", "w", members, "w", "x"))
	require.Error(t, c.Doubt("a", "w", members, "w"), "n2 is down, and has uploaded elsewhere")
}

func TestANodeWithoutACatalogueKnowsThatItMissedAnImport(t *testing.T) {
	c := openCache(nil, t.TempDir(), "c")
	c.Doubt = func(cat *Catalogue, tenant string) error {
		return cat.Doubt(tenant, "", []*clusterpb.Health{{Report: &clusterpb.Report{Catalogue: &clusterpb.CatalogueStatus{Imports: map[string]int64{"a": 1}}}}})
	}
	_, err := c.Current("a")
	require.ErrorIs(t, err, ErrMissedImport)
	_, err = c.Current("b")
	require.ErrorContains(t, err, "no catalogue")
}
