package ship_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/miniotest"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

// bucketChecks must pass with and without versioning.
var bucketChecks = map[string]func(*testing.T, objstore.Bucket){
	"deleted block": checkDeletedBlock, "uploads": checkUploads, "catalogue": checkCatalogue, "erasure": checkErasure,
}

// rewrites is enough to reach the limit on versions twice.
const rewrites = 2*miniotest.MaxVersions + 1

func TestABucketWithVersioningWorks(t *testing.T) {
	checkVersioning(t, newVersionedBucket(miniotest.MaxVersions))
	for name, check := range bucketChecks {
		t.Run(name, func(t *testing.T) { check(t, newVersionedBucket(miniotest.MaxVersions)) })
	}
}

func TestMinIOWorksWithAndWithoutVersioning(t *testing.T) {
	if !testkit.Integration {
		t.Skip("runs in make test-all")
	}
	server := miniotest.Start(t)
	run := func(name string, versioning bool, check func(*testing.T, objstore.Bucket)) {
		t.Run(name, func(t *testing.T) {
			b, err := bucket.Open([]byte(server.NewBucket(t, versioning)), nil, nil)
			require.NoError(t, err)
			check(t, bucket.NewTimed(b, func(context.Context, error) {}))
		})
	}
	run("contract", true, checkVersioning)
	run("large file", true, checkLargeFile)
	for name, check := range bucketChecks {
		run("plain "+name, false, check)
		run("versioned "+name, true, check)
	}
}

// deleteAll deletes a directory's objects, as the Compactor does.
func deleteAll(t *testing.T, b objstore.Bucket, dir string) {
	for _, name := range namesIn(t, b, dir, objstore.WithRecursiveIter()) {
		require.NoError(t, b.Delete(t.Context(), name))
	}
}

func checkDeletedBlock(t *testing.T, objects objstore.Bucket) {
	b, p := jobtest.Purging(t)
	b.Bucket.Bucket = withDocumentedPolicy(t, objects)
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	b.Sync(t)
	list := func() []catalogue.Block {
		require.NoError(t, p.Inventory.List(t.Context()))
		require.NoError(t, p.Inventory.Count(t.Context()))
		return p.Inventory.Catalogue().Blocks
	}
	require.Len(t, list(), 1)
	deleteAll(t, objects, list()[0].ID.String())
	purged, err := p.Mark(t.Context(), listing.Purge{Tenant: "a", Through: 7}, nil)
	require.NoError(t, err)
	require.Zero(t, purged.Marked, "an empty directory gets no mark")

	b.Bucket.Refuse = func(string, string) error { return errDenied } // an empty directory costs no read
	require.Empty(t, list())

	deleteAll(t, objects, "")
	require.ErrorIs(t, b.Monitor(t, objects).Probe(t.Context()), ship.ErrOtherBucket, "an emptied bucket does not have the node's blocks")
}

func checkUploads(t *testing.T, objects objstore.Bucket) {
	b := shiptest.NewBed(t, "a")
	m := b.Monitor(t, withDocumentedPolicy(t, objects))
	uploads := &layout.Uploads{Bucket: m, Cluster: func() string { return "c1" }, Store: "s1"}
	b.Shipper.Config().Uploads = uploads
	p, src, ids := &listing.Purger{Bucket: m, Uploads: uploads}, b.Sources[0], map[ulid.ULID]bool{}
	for range rewrites {
		require.NoError(t, m.Probe(t.Context()))
		_, err := p.BucketTime(t.Context())
		require.NoError(t, err)
		id := ulid.Make()
		ids[id] = true
		require.NoError(t, uploads.Note(t.Context(), src, nil, []ulid.ULID{id}))
		require.NoError(t, failure(m))
	}
	known, err := uploads.Of(t.Context(), "a", 7)
	require.NoError(t, err)
	require.Equal(t, ids, known.Ended)
	shiptest.WriteBlock(t, src.Dir, 0, 1)
	require.Equal(t, 1, b.Sync(t))
	require.Empty(t, namesIn(t, objects, "muster/probe/"))
	require.NoError(t, uploads.Forget(t.Context(), "a", 7))
}

func newCache(t *testing.T, objects objstore.Bucket) *catalogue.Cache {
	return &catalogue.Cache{
		Bucket: withDocumentedPolicy(t, objects), Path: filepath.Join(t.TempDir(), "catalogue"),
		Cluster: func() string { return "c" }, Now: time.Now, Log: slog.New(slog.DiscardHandler),
	}
}

func checkCatalogue(t *testing.T, objects objstore.Bucket) {
	for listed := range int64(rewrites) {
		require.NoError(t, newCache(t, objects).Publish(t.Context(), catalogue.New(catalogue.Header{Cluster: "c", ListedMs: listed}, nil)))
		reader := newCache(t, objects)
		require.NoError(t, reader.Load(t.Context()))
		require.Equal(t, listed, reader.Latest().ListedMs)
	}
	require.LessOrEqual(t, len(namesIn(t, objects, "", objstore.WithRecursiveIter())), 2)
}

func checkErasure(t *testing.T, objects objstore.Bucket) {
	b := jobtest.NewEraseBed(t)
	b.Bucket.Bucket = withDocumentedPolicy(t, objects)
	require.NoError(t, objects.Upload(t.Context(), layout.IdentityPrefix+"b"+layout.MarkerSuffix, strings.NewReader(layout.MarkerText)))
	original := b.Put(shiptest.SecretBlock(t, false))
	require.Equal(t, 1, b.Erase(shiptest.SecretDeletion).Rewritten)
	deleteAll(t, objects, original.String())
	require.True(t, b.Erase(shiptest.SecretDeletion).Proves(shiptest.SecretDeletion))
	require.NotEqual(t, original, b.OnlyLive().ID)
}

// checkLargeFile uploads several parts from a stream, like an import, and from a file.
func checkLargeFile(t *testing.T, objects objstore.Bucket) {
	const size = 129 << 20
	want, path := make([]byte, size), filepath.Join(t.TempDir(), layout.IndexName)
	rand.Read(want)
	require.NoError(t, objects.Upload(t.Context(), "a/index", &layout.StreamedFile{LimitedReader: io.LimitedReader{R: bytes.NewReader(want), N: size}, Size: size}))
	require.NoError(t, bucket.Download(t.Context(), objects, "a/index", path))
	require.NoError(t, layout.UploadFile(t.Context(), objects, layout.FilesIn(filepath.Dir(path)), layout.File{RelPath: filepath.Base(path)}, "b/index"))
	require.NoError(t, bucket.Download(t.Context(), objects, "b/index", path))
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	require.True(t, bytes.Equal(want, got))
}

func TestNodesFollowTheCatalogueBeyondALimitOnVersionsAndBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		objects := newVersionedBucket(2)
		lister, follower := newCache(t, objects), newCache(t, objects)
		go follower.Run(t.Context())
		publish := func() {
			listed := time.Now().UnixMilli()
			require.NoError(t, lister.Publish(t.Context(), catalogue.New(catalogue.Header{Cluster: "c", ListedMs: listed}, nil)))
			time.Sleep(2 * time.Minute)
			require.Equal(t, listed, follower.Latest().ListedMs)
		}
		for range 4 {
			publish()
		}
		clear(objects.versions)                             // a lifecycle rule expires the old versions
		lister.Bucket = forbiddenDeletions{Bucket: objects} // like a crash before the deletion of the overflow object
		publish()
		lister.Bucket = objects
		publish()
		require.Len(t, namesIn(t, objects, "", objstore.WithRecursiveIter()), 1)
	})
}

type forbiddenDeletions struct{ objstore.Bucket }

func (forbiddenDeletions) Delete(context.Context, string) error { return errDenied }

// Another object store may report its limit with an error that muster does not recognize.
func TestTestWritesAndRecordsStayBelowAThousandVersions(t *testing.T) {
	objects, kept := newVersionedBucket(math.MaxInt), objstore.NewInMemBucket()
	m, undeleting := ship.Monitor(objects, "probe"), ship.Monitor(forbiddenDeletions{Bucket: kept}, "probe")
	uploads := &layout.Uploads{Bucket: objects, Cluster: func() string { return "c" }, Store: "s" + layout.ImportInfix}
	const blocks = 510
	for range blocks {
		require.NoError(t, m.Probe(t.Context()))
		require.NoError(t, undeleting.Probe(t.Context()))
		ids := []ulid.ULID{ulid.Make()}
		require.NoError(t, uploads.Note(t.Context(), shiptest.ImportTarget.Source(), nil, ids))
		require.NoError(t, uploads.Note(t.Context(), shiptest.ImportTarget.Source(), ids, nil))
	}
	require.Less(t, slices.Max(slices.Collect(maps.Values(objects.versions))), 1000)
	require.Len(t, kept.Objects(), 1)
	known, err := uploads.Of(t.Context(), "a", 1)
	require.NoError(t, err)
	require.Len(t, known.Imported, blocks)
	require.Empty(t, known.Uploading)
}
