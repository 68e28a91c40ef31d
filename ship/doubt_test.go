package ship_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// Retention runs as soon as a node starts, before the bucket's ID has been verified. It must not
// delete blocks until then.
func TestNoBlockMayBeDeletedAfterARestartUntilTheBucketIsRecognized(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	b.Monitor(t, folderAt(t, b.Root))
	id := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	b.Sync(t)
	mount := unmount(b, t)
	bucket := b.Monitor(t, folderAt(t, b.Root))
	later := retention{b.Ledger, func() time.Time { return time.Now().Add(24 * time.Hour) }}
	require.False(t, later.mayDelete("a", 7, id))
	mount()
	require.NoError(t, bucket.Probe(t.Context()))
	require.True(t, later.mayDelete("a", 7, id))
}

// On a full disk, retention must be able to delete uploaded blocks even though the bucket's ID
// cannot be saved locally.
func TestBlocksAreSafeAlthoughTheIdentityCannotBeSaved(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	b.Sync(t)
	bucket := b.Monitor(t, folderAt(t, b.Root))
	require.NoError(t, os.MkdirAll(filepath.Join(b.Data, "ledger", ship.IdentityFile+".tmp", "in the way"), 0o700))
	require.ErrorContains(t, bucket.Probe(t.Context()), "save the bucket's ID")
	require.False(t, b.Ledger.Doubted())
}

// staleListing is a bucket whose listing still includes a deleted bucket ID marker object.
type staleListing struct {
	objstore.Bucket
	deleted string
}

func (b *staleListing) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	if dir == layout.IdentityPrefix && b.deleted != "" {
		if err := f(b.deleted); err != nil {
			return err
		}
	}
	return b.Bucket.Iter(ctx, dir, f, opts...)
}

func TestADeletedMarkerThatIsStillListedDoesNotStopUploads(t *testing.T) {
	for _, when := range []string{"at the first start", "later"} {
		t.Run(when, func(t *testing.T) {
			b, listing := shiptest.NewBed(t, "a"), &staleListing{Bucket: objstore.NewInMemBucket()}
			bucket := b.Monitor(t, listing)
			if when == "later" {
				require.NoError(t, bucket.Probe(t.Context()))
			}
			listing.deleted = layout.IdentityPrefix + ulid.ULID{}.String() + layout.MarkerSuffix
			require.NoError(t, bucket.Probe(t.Context()))
			listing.deleted = ""
			shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
			require.Equal(t, 1, b.Sync(t))
		})
	}
}
