package rewrite_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
	"github.com/muster-metrics/muster/tsdb/durable"
)

func TestAnErasureThatNoSweepFinishesNeedsAnOperator(t *testing.T) {
	block := shiptest.SecretBlock(t, false)
	unrecorded := func(m *layout.Meta) {
		m.ULID = ulid.MustNew(1, nil)
		m.Compaction.Sources = []ulid.ULID{m.ULID}
	}
	for _, left := range []string{"foreign upload", "foreign mark", "lost meta.json"} {
		t.Run(left, func(t *testing.T) {
			b := jobtest.NewEraseBed(t)
			n := b.List()
			switch left {
			case "foreign upload":
				require.NoError(t, os.Remove(b.PathOf(b.Put(block, unrecorded), layout.MetaName)))
			case "foreign mark":
				b.MarkLikeThanos(b.Put(block, unrecorded), "manual")
			default:
				id := b.Put(block, func(m *layout.Meta) { m.ULID = ulid.MustNew(1, nil) })
				n = b.List()
				require.NoError(t, os.Remove(b.PathOf(id, layout.MetaName)))
			}
			b.Erase(shiptest.SecretDeletion)
			swept := b.SweepNow(n)
			got := b.Erase(shiptest.SecretDeletion)
			require.True(t, got.Proves(shiptest.SecretDeletion) || len(swept.Failures) > 0 || got.Left[0].NeedsOperator(), "%+v", got.Left)
		})
	}
}

func TestAnErasureDoesNotCallTheOnlyGoodCopyDamaged(t *testing.T) {
	b := jobtest.NewEraseBed(t)
	good := b.Put(shiptest.SecretBlock(t, false))
	b.Erase(shiptest.SecretDeletion)
	b.FlipChunkBit(b.OnlyLive().ID)
	require.NoError(t, os.Remove(b.PathOf(good, layout.DeletionMark))) // as after a crash
	got, err := jobtest.NewEraser(b.Bucket, t.TempDir()).Erase(t.Context(), jobtest.ErasureOf(shiptest.SecretDeletion))
	if err != nil {
		require.ErrorIs(t, err, listing.ErrBadReplacement)
	}
	for _, left := range got.Left {
		require.False(t, left.ID == good && left.Reason == rewrite.BlockDamaged)
	}
}

func TestACompactionKeepsTheOwnerAfterAnUploadRecordIsLost(t *testing.T) {
	b, block := jobtest.NewEraseBed(t), shiptest.SecretBlock(t, false)
	b.Put(block)
	b.Put(block)
	n := b.List()
	require.NoError(t, os.RemoveAll(filepath.Join(b.Root, layout.UploadsPrefix)))
	requireOwned := func(when string) {
		b.SweepNow(n)
		for _, listed := range n.Catalogue().Of("a") {
			require.EqualValues(t, 1, listed.Owner, when)
		}
	}
	requireOwned("before the compaction")
	require.NoError(t, b.MergeAll(n))
	requireOwned("after the compaction")
}

func TestAnErasureKeepsAnOperatorsNoCompactMark(t *testing.T) {
	b := jobtest.NewEraseBed(t)
	id := b.Put(shiptest.SecretBlock(t, false))
	require.NoError(t, durable.WriteJSON(b.PathOf(id, layout.NoCompactMark), layout.NoCompactMarkFile{ID: id, Version: 1, Details: "keep apart", NoCompactTime: 1, Reason: "manual"}))
	b.Erase(shiptest.SecretDeletion)
	require.True(t, b.OnlyLive().NoCompact)
}
