package ship_test

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/shiptest"
)

func folderAt(t *testing.T, dir string) objstore.Bucket {
	t.Helper()
	bkt, err := bucket.Open([]byte("type: FILESYSTEM\nconfig:\n  directory: "+dir), nil, nil)
	require.NoError(t, err)
	return bkt
}

// unmount leaves an empty mount point in the place of the bucket, and returns the function that
// mounts the bucket again.
func unmount(b *shiptest.Bed, t *testing.T) (mount func()) {
	t.Helper()
	require.NoError(t, os.Rename(b.Root, b.Root+".share"))
	require.NoError(t, os.Mkdir(b.Root, 0o700))
	return func() {
		require.NoError(t, os.RemoveAll(b.Root))
		require.NoError(t, os.Rename(b.Root+".share", b.Root))
	}
}

func TestAnEmptyMountPointIsNotTheBucket(t *testing.T) {
	testkit.Long(t)
	for _, when := range []string{"while the node runs", "after a restart", "after an upgrade"} {
		t.Run(when, func(t *testing.T) {
			b := shiptest.NewBed(t, "a")
			var bucket *ship.MonitoredBucket
			if when != "after an upgrade" { // older releases recorded uploads but did not save the bucket's ID
				bucket = b.Monitor(t, folderAt(t, b.Root))
			}
			first := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
			b.Sync(t)
			mount := unmount(b, t)
			if when != "while the node runs" {
				bucket = b.Monitor(t, folderAt(t, b.Root))
			}
			second := shiptest.WriteBlock(t, b.Sources[0].Dir, 2*shiptest.Hour, 1)
			_, err := b.Shipper.Sync(t.Context())
			require.ErrorContains(t, err, "mounted")
			require.ErrorContains(t, failure(bucket), filepath.Join(b.Data, "ledger"))
			require.False(t, b.IsShipped(0, second))
			require.Equal(t, 1, b.Shipper.Pending())
			require.Error(t, bucket.Upload(t.Context(), "muster/snapshots/x", strings.NewReader("x")))
			require.Error(t, bucket.Iter(t.Context(), "", func(string) error { return nil }), "a purge would find no blocks")
			written, err := os.ReadDir(b.Root)
			require.NoError(t, err)
			require.Empty(t, written)
			later := retention{b.Ledger, func() time.Time { return time.Now().Add(24 * time.Hour) }}
			require.False(t, later.mayDelete("a", 7, first), "the bucket may be lost, so the local copy stays")

			mount()
			require.Equal(t, 1, b.Sync(t))
			require.NoError(t, failure(bucket))
			require.Equal(t, 2*shiptest.Samples, shiptest.SamplesIn(t, b.Root))
			require.True(t, later.mayDelete("a", 7, first))
		})
	}
}

func TestABlockIsNotSafeIfTheBucketIsUnmountedDuringTheScan(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	b.Monitor(t, b.Bucket)
	id := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	b.Bucket.Refuse = func(op, name string) error {
		if op == "upload" && strings.HasSuffix(name, "000001") {
			unmount(b, t)
		}
		return nil
	}
	_, err := b.Shipper.Sync(t.Context())
	require.Error(t, err)
	require.False(t, b.IsShipped(0, id))
}

func TestAnotherBucketGetsAllLocalBlocks(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	b.Monitor(t, folderAt(t, b.Root))
	id := b.Upload(t, 0, 0, 1)

	moved := filepath.Join(t.TempDir(), "moved")
	require.NoError(t, os.Rename(b.Root, moved))
	require.NoError(t, os.RemoveAll(filepath.Join(moved, id.String()))) // as if the Compactor had removed the block
	require.NoError(t, b.Monitor(t, folderAt(t, moved)).Probe(t.Context()))
	require.Zero(t, b.Sync(t), "the same bucket at another address")

	other := t.TempDir()
	long := time.Now().Add(-time.Hour)
	require.NoError(t, os.Chtimes(b.Sources[0].Dir, long, long))
	bucket := b.Monitor(t, folderAt(t, other))
	b.Sync(t) // scan once before the new bucket has had a health check
	require.NoError(t, bucket.Probe(t.Context()))
	b.Sync(t)
	require.Equal(t, shiptest.Samples, shiptest.SamplesIn(t, other), "the configuration names another bucket")

	require.NoError(t, os.RemoveAll(other))
	require.Error(t, bucket.Probe(t.Context()))
	require.NoError(t, os.RemoveAll(filepath.Join(b.Data, "ledger")))
	b.Monitor(t, folderAt(t, other))
	b.Sync(t)
	require.Equal(t, shiptest.Samples, shiptest.SamplesIn(t, other), "the operator has followed the error's advice")
}

func TestNodesThatStartTogetherAgreeOnTheBucketsID(t *testing.T) {
	bucket := objstore.NewInMemBucket()
	first := shiptest.NewBed(t).Monitor(t, bucket)
	// Simulate a race: the first node writes a bucket ID object after the second node has found
	// that the bucket has no ID.
	overtake := sync.OnceValue(func() error { return first.Probe(t.Context()) })
	second := shiptest.NewBed(t).Monitor(t, &shiptest.RecordingBucket{Bucket: bucket, Refuse: func(string, string) error { return overtake() }})
	require.NoError(t, second.Probe(t.Context()))
	require.Len(t, bucket.Objects(), 2)
	require.NoError(t, second.Probe(t.Context()))
	require.NoError(t, first.Probe(t.Context()))
	require.NotEmpty(t, first.ID())
	require.Equal(t, first.ID(), second.ID())

	apart := shiptest.NewBed(t).Monitor(t, objstore.NewInMemBucket())
	require.NoError(t, apart.Probe(t.Context()))
	require.NotEqual(t, first.ID(), apart.ID())
}
