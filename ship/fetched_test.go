package ship

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// writeFetched writes a block that looks copied from another replica, with metadata recording that
// its samples are already in the given bucket.
func writeFetched(t *testing.T, dir, bucket string) ulid.ULID {
	t.Helper()
	id := writeBlock(t, dir, 0, 1)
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
	shipped, elsewhere, unknown := writeFetched(t, dir, bucket.ID()), writeFetched(t, dir, "other"), writeFetched(t, dir, "")
	require.Equal(t, 2, b.sync(t))
	require.Equal(t, 2*samples, readable(t, b.root, elsewhere)+readable(t, b.root, unknown))
	require.NoDirExists(t, filepath.Join(b.root, shipped.String()))
	require.True(t, b.safe(0, shipped))
	require.Zero(t, b.shipper.Pending())
	require.False(t, DelayedLedger{Ledger: b.ledger}.Safe("a", 7, shipped), "the sources may have uploaded a moment ago")
	require.True(t, DelayedLedger{Ledger: b.ledger, Now: func() time.Time { return time.Now().Add(keepAfterUpload) }}.Safe("a", 7, shipped))

	next := t.TempDir()
	require.NoError(t, b.monitor(t, folderAt(t, next)).Probe(t.Context()))
	require.Equal(t, 3, b.sync(t), "the node has another bucket")
	require.Equal(t, samples, readable(t, next, shipped))
}

func TestAdoptedBlocksAreShippedWithTheLabelsOfTheirStore(t *testing.T) {
	b := newBed(t, "a")
	src, old := &b.sources[0], time.Now().Add(-time.Hour)
	own := writeBlock(t, src.Dir, 0, 1)
	require.NoError(t, os.Chtimes(src.Dir, old, old))
	b.sync(t)
	b.sync(t) // after this scan, the shipper rereads the directories only if they change

	dir, damage := t.TempDir(), errors.New("damaged")
	kept := writeBlock(t, dir, 0, 1)
	require.NoError(t, os.Chtimes(dir, old, old.Add(-time.Hour)))
	src.Adopted = []AdoptedDir{{
		Dir: dir, Labels: labels.FromStrings("tenant_id", "a", "receive_replica", "n9"),
		Check: func(context.Context, ulid.ULID) error { return damage },
	}}
	_, err := b.shipper.Sync(t.Context())
	require.ErrorIs(t, err, damage)
	require.Equal(t, 1, b.shipper.Pending())
	damage = nil
	require.Equal(t, 1, b.sync(t))
	for id, replica := range map[ulid.ULID]string{own: "n1", kept: "n9"} {
		meta, err := readBack(t.Context(), b.bucket, id.String())
		require.NoError(t, err)
		require.Equal(t, replica, meta.Thanos.Labels["receive_replica"])
		require.True(t, b.safe(0, id))
	}

	next := newBed(t, "a") // a second node, which has taken over the same blocks from the removed node
	next.bucket, next.sources[0].Adopted = b.bucket, src.Adopted
	next.restart(t)
	require.Zero(t, next.sync(t))
	require.True(t, next.safe(0, kept))
}
