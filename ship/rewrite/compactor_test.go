package rewrite_test

import (
	"context"
	"os"
	"path"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

func TestAFailedCompactionLeavesOnlyItsInputs(t *testing.T) {
	newPair := jobtest.PairBeds(t)
	for fault, want := range map[string]error{
		"none": nil, "damaged input": layout.ErrUnreadable, "missing index": layout.ErrUnreadable, "corrupted upload": layout.ErrIncomplete,
		"deleted tenant": os.ErrInvalid, layout.DeletionMark: layout.ErrRelist, layout.NoCompactMark: layout.ErrRelist,
		"small disk": layout.ErrTooLarge, "disk fills up": layout.ErrTooLarge, "small heap": layout.ErrTooLarge, "huge input": layout.ErrTooLarge,
	} {
		t.Run(fault, func(t *testing.T) {
			b, ids := newPair(t)
			inputs, c := b.List().Catalogue().Of("a"), rewrite.Compactor{Rewriter: jobtest.NewRewriter(b.Bucket, t.TempDir())}
			c.Limits = layout.RewriteLimits{SpareBytes: jobtest.Spare(1 << 40), HeapBytes: 1 << 20}
			var marked []ulid.ULID
			switch fault {
			case "damaged input":
				b.FlipChunkBit(ids[1])
			case "missing index":
				require.NoError(t, os.Remove(b.PathOf(ids[1], layout.IndexName)))
			case "corrupted upload":
				b.Before(layout.IndexName, b.FlipChunkBit)
			case "deleted tenant":
				b.Before(layout.IndexName, func(ulid.ULID) { c.Confirm = func(context.Context, rewrite.Erasure) error { return want } })
			case layout.DeletionMark:
				marked = ids[1:]
				b.Before(layout.IndexName, func(ulid.ULID) { b.MarkLikeThanos(ids[1], "manual") })
			case layout.NoCompactMark:
				b.Before(layout.IndexName, func(ulid.ULID) { require.NoError(t, os.WriteFile(b.PathOf(ids[1], fault), []byte("{}"), 0o600)) })
			case "small disk":
				c.Limits.SpareBytes = jobtest.Spare(3*(inputs[0].Bytes+inputs[1].Bytes) - 1)
			case "disk fills up":
				c.Limits.SpareBytes = func() int64 {
					downloads, _ := os.ReadDir(c.Dir)
					return int64(len(inputs)-len(downloads)) << 30
				}
			case "small heap":
				c.Limits.HeapBytes = 200
			case "huge input":
				inputs[0].Bytes = layout.MaxRewriteBytes
			}
			err := c.Compact(t.Context(), jobtest.ErasureOf(), inputs)
			require.ErrorIs(t, err, want)
			require.NoError(t, os.Remove(c.Dir), "the directory is empty")
			switch fault {
			case "none":
				require.Equal(t, ids, b.Having(layout.DeletionMark))
				require.Equal(t, 2*shiptest.Samples, shiptest.ReadableSamples(t, b.Root, b.OnlyLive().ID))
				return
			case "damaged input", "missing index":
				require.ErrorContains(t, err, ids[1].String())
			}
			require.Equal(t, ids, b.Stored())
			require.Equal(t, marked, b.Having(layout.DeletionMark))
		})
	}
}

func TestAPurgeFindsTheOutputOfARunningCompaction(t *testing.T) {
	b, _ := jobtest.PairBeds(t)(t)
	n := b.List()
	b.Before(layout.MetaName, func(ulid.ULID) { // after the last confirmation
		p := listing.Purger{Bucket: b.Bucket, Uploads: b.Uploads, Inventory: n}
		_, err := p.Mark(t.Context(), listing.Purge{Tenant: "a", Through: 1}, nil)
		require.NoError(t, err)
	})
	require.NoError(t, b.MergeAll(n))
	require.Equal(t, listing.Swept{Deleted: 3}, b.SweepNow(n))
	require.Empty(t, b.Stored())
}

func TestInputsAreMarkedAndDeletedOnlyWithACompleteReplacement(t *testing.T) {
	newPair := jobtest.PairBeds(t)
	for _, lost := range []string{"nothing", layout.IndexName, "chunks/000001", layout.MetaName} {
		t.Run(lost, func(t *testing.T) {
			b, ids := newPair(t)
			require.NoError(t, b.MergeAll(b.List()))
			require.NoError(t, os.Remove(b.PathOf(ids[0], layout.DeletionMark))) // as after a crash
			n, output := b.List(), b.OnlyLive()
			require.NoError(t, os.RemoveAll(b.PathOf(output.ID, lost)))
			c := rewrite.Compactor{Rewriter: jobtest.NewRewriter(b.Bucket, t.TempDir())}
			err := c.MarkSuperseded(t.Context(), jobtest.ErasureOf(), n.Catalogue().Of("a")[:1], &output)
			swept := b.SweepNow(n)
			if lost == "nothing" {
				require.NoError(t, err)
				require.Equal(t, listing.Swept{Deleted: 2}, swept)
				return
			}
			require.ErrorIs(t, err, listing.ErrBadReplacement)
			require.Equal(t, ids[1:], b.Having(layout.DeletionMark))
			require.Len(t, swept.Failures, 1)
			require.ErrorIs(t, swept.Failures[0], listing.ErrBadReplacement)
			require.Equal(t, 2*shiptest.Samples, shiptest.ReadableSamples(t, b.Root, ids[0])+shiptest.ReadableSamples(t, b.Root, ids[1]))
		})
	}
}

func TestOfTwoEqualOutputsOnlyTheHigherIDIsMarked(t *testing.T) {
	b, _ := jobtest.PairBeds(t)(t)
	n := b.List()
	b.Before(layout.MetaName, func(ulid.ULID) { require.NoError(t, b.MergeAll(n)) })
	require.NoError(t, b.MergeAll(n))
	outputs, c := b.List().Catalogue().Of("a")[2:], rewrite.Compactor{Rewriter: jobtest.NewRewriter(b.Bucket, t.TempDir())}
	require.Error(t, c.MarkSuperseded(t.Context(), jobtest.ErasureOf(), outputs[:1], &outputs[1]))
	require.NoError(t, c.MarkSuperseded(t.Context(), jobtest.ErasureOf(), outputs[1:], &outputs[0]))
	require.Equal(t, listing.Swept{Deleted: 3}, b.SweepNow(n))
	require.Equal(t, 2*shiptest.Samples, shiptest.ReadableSamples(t, b.Root, outputs[0].ID))
}

func TestAnOversizedBlockIsErasedOnceItFits(t *testing.T) {
	block := shiptest.SecretBlock(t, false)
	for name, limits := range map[string]layout.RewriteLimits{"index": {SpareBytes: jobtest.Spare(1)}, "rewrite": {SpareBytes: jobtest.Spare(2000)}, "heap": {HeapBytes: 200}} {
		b := jobtest.NewEraseBed(t)
		id, e := b.Put(block), jobtest.NewEraser(b.Bucket, t.TempDir())
		e.Limits = limits
		got, err := e.Erase(t.Context(), jobtest.ErasureOf(shiptest.SecretDeletion))
		require.NoError(t, err, name)
		require.False(t, got.Proves(shiptest.SecretDeletion), name)
		require.Equal(t, rewrite.BlockOversized, got.Left[0].Reason, name)
		require.Equal(t, id, b.OnlyLive().ID, name)
		e.Limits = layout.RewriteLimits{SpareBytes: jobtest.Spare(1 << 30), HeapBytes: 1 << 20}
		_, err = e.Erase(t.Context(), jobtest.ErasureOf(shiptest.SecretDeletion))
		require.NoError(t, err, name)
		b.RequireErased(shiptest.Samples, shiptest.SecretDeletion)
	}
}

func TestAnEraserDownloadsEachIndexOnceForTheSameDeletions(t *testing.T) {
	b, ids := jobtest.PairBeds(t)(t)
	e := jobtest.NewEraser(b.Bucket, t.TempDir())
	// downloads runs a round. It does not count the blocks that this round uploads and reads back.
	downloads := func(all ...layout.Deletion) (blocks []ulid.ULID) {
		b.Bucket.Refuse = func(op, name string) error {
			id, _ := layout.BlockOf(name)
			if op == "get" && path.Base(name) == layout.IndexName && !slices.Contains(b.Bucket.Names, name) {
				blocks = append(blocks, id)
			}
			return nil
		}
		b.Bucket.Names = nil
		_, err := e.Erase(t.Context(), jobtest.ErasureOf(all...))
		require.NoError(t, err)
		return blocks
	}
	require.Equal(t, ids, downloads(shiptest.SecretDeletion))
	require.Empty(t, downloads(shiptest.SecretDeletion))
	late := b.Put(shiptest.SecretBlock(t, false))
	require.Equal(t, []ulid.ULID{late}, downloads(shiptest.SecretDeletion))
	require.Empty(t, downloads(shiptest.SecretDeletion))
	require.ElementsMatch(t, b.Stored(), downloads(shiptest.SecretDeletion, shiptest.DeletionOf(2, "job", "x", 0, shiptest.Hour)))
}
