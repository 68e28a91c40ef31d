package ship

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// Retention runs as soon as a node starts, before the bucket's ID has been verified. It must not
// delete blocks until then.
func TestNoBlockMayBeDeletedAfterARestartUntilTheBucketIsRecognized(t *testing.T) {
	b := newBed(t, "a")
	b.monitor(t, folderAt(t, b.root))
	id := writeBlock(t, b.sources[0].Dir, 0, 1)
	b.sync(t)
	mount := b.unmount(t)
	bucket := b.monitor(t, folderAt(t, b.root))
	later := DelayedLedger{Ledger: b.ledger, Now: func() time.Time { return time.Now().Add(24 * time.Hour) }}
	require.False(t, later.Safe("a", 7, id))
	mount()
	require.NoError(t, bucket.Probe(t.Context()))
	require.True(t, later.Safe("a", 7, id))
}

// On a full disk, retention must be able to delete uploaded blocks even though the bucket's ID
// cannot be saved locally.
func TestBlocksAreSafeAlthoughTheIdentityCannotBeSaved(t *testing.T) {
	b := newBed(t, "a")
	writeBlock(t, b.sources[0].Dir, 0, 1)
	b.sync(t)
	bucket := b.monitor(t, folderAt(t, b.root))
	require.NoError(t, os.MkdirAll(filepath.Join(b.data, "ledger", identityFile+".tmp", "in the way"), 0o700))
	require.ErrorContains(t, bucket.Probe(t.Context()), "save the bucket's ID")
	require.False(t, b.ledger.Doubted())
}

// staleListing is a bucket whose listing still includes a deleted bucket ID marker object.
type staleListing struct {
	objstore.Bucket
	deleted string
}

func (b *staleListing) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	if dir == identityPrefix && b.deleted != "" {
		if err := f(b.deleted); err != nil {
			return err
		}
	}
	return b.Bucket.Iter(ctx, dir, f, opts...)
}

func TestADeletedMarkerThatIsStillListedDoesNotStopUploads(t *testing.T) {
	for _, when := range []string{"at the first start", "later"} {
		t.Run(when, func(t *testing.T) {
			b, listing := newBed(t, "a"), &staleListing{Bucket: objstore.NewInMemBucket()}
			bucket := b.monitor(t, listing)
			if when == "later" {
				require.NoError(t, bucket.Probe(t.Context()))
			}
			listing.deleted = identityPrefix + ulid.ULID{}.String() + markerSuffix
			require.NoError(t, bucket.Probe(t.Context()))
			listing.deleted = ""
			writeBlock(t, b.sources[0].Dir, 0, 1)
			require.Equal(t, 1, b.sync(t))
		})
	}
}
