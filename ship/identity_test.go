package ship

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
	"github.com/muster-metrics/muster/ship/bucket"
)

func folderAt(t *testing.T, dir string) objstore.Bucket {
	t.Helper()
	bkt, err := bucket.Open([]byte("type: FILESYSTEM\nconfig:\n  directory: "+dir), nil, nil)
	require.NoError(t, err)
	return bkt
}

// unmount leaves an empty mount point in the place of the bucket, and returns the function that
// mounts the bucket again.
func (b *bed) unmount(t *testing.T) (mount func()) {
	t.Helper()
	require.NoError(t, os.Rename(b.root, b.root+".share"))
	require.NoError(t, os.Mkdir(b.root, 0o700))
	return func() {
		require.NoError(t, os.RemoveAll(b.root))
		require.NoError(t, os.Rename(b.root+".share", b.root))
	}
}

func TestAnEmptyMountPointIsNotTheBucket(t *testing.T) {
	testkit.Long(t)
	for _, when := range []string{"while the node runs", "after a restart", "after an upgrade"} {
		t.Run(when, func(t *testing.T) {
			b := newBed(t, "a")
			var bucket *MonitoredBucket
			if when != "after an upgrade" { // older releases recorded uploads but did not save the bucket's ID
				bucket = b.monitor(t, folderAt(t, b.root))
			}
			first := writeBlock(t, b.sources[0].Dir, 0, 1)
			b.sync(t)
			mount := b.unmount(t)
			if when != "while the node runs" {
				bucket = b.monitor(t, folderAt(t, b.root))
			}
			second := writeBlock(t, b.sources[0].Dir, 2*hour, 1)
			_, err := b.shipper.Sync(t.Context())
			require.ErrorContains(t, err, "mounted")
			require.ErrorContains(t, failure(bucket), filepath.Join(b.data, "ledger"))
			require.False(t, b.safe(0, second))
			require.Equal(t, 1, b.shipper.Pending())
			require.Error(t, bucket.Upload(t.Context(), "muster/snapshots/x", strings.NewReader("x")))
			require.Error(t, bucket.Iter(t.Context(), "", func(string) error { return nil }), "a purge would find no blocks")
			written, err := os.ReadDir(b.root)
			require.NoError(t, err)
			require.Empty(t, written)
			later := DelayedLedger{Ledger: b.ledger, Now: func() time.Time { return time.Now().Add(24 * time.Hour) }}
			require.False(t, later.Safe("a", 7, first), "the bucket may be lost, so the local copy stays")

			mount()
			require.Equal(t, 1, b.sync(t))
			require.NoError(t, failure(bucket))
			require.Equal(t, 2*samples, samplesIn(t, b.root))
			require.True(t, later.Safe("a", 7, first))
		})
	}
}

func TestABlockIsNotSafeIfTheBucketIsUnmountedDuringTheScan(t *testing.T) {
	b := newBed(t, "a")
	b.monitor(t, b.bucket)
	id := writeBlock(t, b.sources[0].Dir, 0, 1)
	b.bucket.refuse = func(op, name string) error {
		if op == "upload" && strings.HasSuffix(name, "000001") {
			b.unmount(t)
		}
		return nil
	}
	_, err := b.shipper.Sync(t.Context())
	require.Error(t, err)
	require.False(t, b.safe(0, id))
}

func TestAnotherBucketGetsAllLocalBlocks(t *testing.T) {
	b := newBed(t, "a")
	b.monitor(t, folderAt(t, b.root))
	id := b.upload(t, 0, 0, 1)

	moved := filepath.Join(t.TempDir(), "moved")
	require.NoError(t, os.Rename(b.root, moved))
	require.NoError(t, os.RemoveAll(filepath.Join(moved, id.String()))) // as if the Compactor had removed the block
	require.NoError(t, b.monitor(t, folderAt(t, moved)).Probe(t.Context()))
	require.Zero(t, b.sync(t), "the same bucket at another address")

	other := t.TempDir()
	long := time.Now().Add(-time.Hour)
	require.NoError(t, os.Chtimes(b.sources[0].Dir, long, long))
	bucket := b.monitor(t, folderAt(t, other))
	b.sync(t) // scan once before the new bucket has had a health check
	require.NoError(t, bucket.Probe(t.Context()))
	b.sync(t)
	require.Equal(t, samples, samplesIn(t, other), "the configuration names another bucket")

	require.NoError(t, os.RemoveAll(other))
	require.Error(t, bucket.Probe(t.Context()))
	require.NoError(t, os.RemoveAll(filepath.Join(b.data, "ledger")))
	b.monitor(t, folderAt(t, other))
	b.sync(t)
	require.Equal(t, samples, samplesIn(t, other), "the operator has followed the error's advice")
}

func TestNodesThatStartTogetherAgreeOnTheBucketsID(t *testing.T) {
	bucket := objstore.NewInMemBucket()
	first := newBed(t).monitor(t, bucket)
	// Simulate a race: the first node writes a bucket ID object after the second node has found
	// that the bucket has no ID.
	overtake := sync.OnceValue(func() error { return first.Probe(t.Context()) })
	second := newBed(t).monitor(t, &recorder{Bucket: bucket, refuse: func(string, string) error { return overtake() }})
	require.NoError(t, second.Probe(t.Context()))
	require.Len(t, bucket.Objects(), 2)
	require.NoError(t, second.Probe(t.Context()))
	require.NoError(t, first.Probe(t.Context()))
	require.NotEmpty(t, first.ID())
	require.Equal(t, first.ID(), second.ID())

	apart := newBed(t).monitor(t, objstore.NewInMemBucket())
	require.NoError(t, apart.Probe(t.Context()))
	require.NotEqual(t, first.ID(), apart.ID())
}
