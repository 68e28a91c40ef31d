package ship

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// writeFetched writes a block that looks copied from another replica, with metadata recording that
// its samples are already in the given bucket.
func writeFetched(t *testing.T, dir string, mint int64, bucket string) ulid.ULID {
	t.Helper()
	id := writeBlock(t, dir, mint, 1)
	b, err := blockdir.Read(filepath.Join(dir, id.String()), id)
	require.NoError(t, err)
	blockdir.MarkShipped(&b.BlockMeta, bucket)
	require.NoError(t, durable.WriteJSON(filepath.Join(b.Dir, metaName), b.BlockMeta))
	return id
}

func TestAFetchedBlockIsUploadedUnlessThisBucketHasItsSamples(t *testing.T) {
	b := newBed(t, "a")
	bucket, dir := b.monitor(t, folderAt(t, b.root)), b.sources[0].Dir
	require.NoError(t, bucket.Probe(t.Context()))
	shipped := writeFetched(t, dir, 0, bucket.ID())
	writeFetched(t, dir, 2*hour, "other")
	writeFetched(t, dir, 4*hour, "")
	require.Equal(t, 2, b.sync(t))
	require.Equal(t, 2*samples, samplesIn(t, b.root))
	require.True(t, b.safe(0, shipped))
	require.Zero(t, b.shipper.Pending())
	require.False(t, DelayedLedger{Ledger: b.ledger}.Safe("a", 7, shipped), "the sources may have uploaded a moment ago")
	require.True(t, DelayedLedger{Ledger: b.ledger, Now: func() time.Time { return time.Now().Add(keepAfterUpload) }}.Safe("a", 7, shipped))

	next := t.TempDir()
	require.NoError(t, b.monitor(t, folderAt(t, next)).Probe(t.Context()))
	require.Equal(t, 3, b.sync(t), "the node has another bucket")
	require.Equal(t, 3*samples, samplesIn(t, next))
}

func TestAdoptedBlocksAreShipped(t *testing.T) {
	b := newBed(t, "a")
	src, old := &b.sources[0], time.Now().Add(-time.Hour)
	writeBlock(t, src.Dir, 0, 1)
	require.NoError(t, os.Chtimes(src.Dir, old, old))
	b.sync(t)
	b.sync(t) // after this scan, the shipper rereads the directories only if they change

	dir, damage := t.TempDir(), errors.New("damaged")
	kept := writeBlock(t, dir, 0, 3)
	require.NoError(t, os.Chtimes(dir, old, old.Add(-time.Hour)))
	src.Adopted = []AdoptedDir{{
		Dir:   dir,
		Check: func(context.Context, ulid.ULID) error { return damage },
	}}
	_, err := b.shipper.Sync(t.Context())
	require.ErrorIs(t, err, damage)
	require.Equal(t, 1, b.shipper.Pending())
	damage = nil
	require.Equal(t, 1, b.sync(t))
	require.True(t, b.safe(0, kept))
	require.Equal(t, 3*samples, samplesIn(t, b.root), "the series that this node has already shipped is subtracted")
}
