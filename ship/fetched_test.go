package ship_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/copies"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// writeFetched writes a block that looks copied from another replica, with metadata recording that
// its samples are already in the given bucket.
func writeFetched(t *testing.T, dir string, mint int64, bucket string) ulid.ULID {
	t.Helper()
	id := shiptest.WriteBlock(t, dir, mint, 1)
	b, err := blockdir.Read(filepath.Join(dir, id.String()), id)
	require.NoError(t, err)
	blockdir.MarkShipped(&b.BlockMeta, bucket)
	require.NoError(t, durable.WriteJSON(filepath.Join(b.Dir, layout.MetaName), b.BlockMeta))
	return id
}

func TestAFetchedBlockIsUploadedUnlessThisBucketHasItsSamples(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	bucket, dir := b.Monitor(t, folderAt(t, b.Root)), b.Sources[0].Dir
	require.NoError(t, bucket.Probe(t.Context()))
	shipped := writeFetched(t, dir, 0, bucket.ID())
	writeFetched(t, dir, 2*shiptest.Hour, "other")
	writeFetched(t, dir, 4*shiptest.Hour, "")
	require.Equal(t, 2, b.Sync(t))
	require.Equal(t, 2*shiptest.Samples, shiptest.SamplesIn(t, b.Root))
	require.True(t, b.IsShipped(0, shipped))
	require.Zero(t, b.Shipper.Pending())
	require.False(t, retention{b.Ledger, time.Now}.mayDelete("a", 7, shipped), "the sources may have uploaded a moment ago")
	require.True(t, retention{b.Ledger, func() time.Time { return time.Now().Add(copies.KeepAfterUpload) }}.mayDelete("a", 7, shipped))

	next := t.TempDir()
	require.NoError(t, b.Monitor(t, folderAt(t, next)).Probe(t.Context()))
	require.Equal(t, 3, b.Sync(t), "the node has another bucket")
	require.Equal(t, 3*shiptest.Samples, shiptest.SamplesIn(t, next))
}
