package ship

import (
	"context"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// pairBeds returns a function that creates a bucket with two consecutive blocks of one series.
func pairBeds(t *testing.T) func(*testing.T) (eraseBed, []ulid.ULID) {
	var blocks []blockdir.Block
	for _, mint := range []int64{0, 2 * hour} {
		dir := t.TempDir()
		id := writeBlock(t, dir, mint, 1)
		block, err := blockdir.Read(onlyBlock(t, dir), id)
		require.NoError(t, err)
		blocks = append(blocks, block)
	}
	return func(t *testing.T) (eraseBed, []ulid.ULID) {
		b := newEraseBed(t)
		return b, []ulid.ULID{b.put(blocks[0]), b.put(blocks[1])}
	}
}

// having returns the sorted blocks with a file that matches a pattern.
func (b eraseBed) having(pattern string) (ids []ulid.ULID) {
	entries, err := os.ReadDir(b.root)
	require.NoError(b.t, err)
	for _, e := range entries {
		files, _ := filepath.Glob(filepath.Join(b.root, e.Name(), pattern))
		if id, err := ulid.ParseStrict(e.Name()); err == nil && len(files) > 0 {
			ids = append(ids, id)
		}
	}
	return ids
}

// stored returns the complete and the partial blocks.
func (b eraseBed) stored() []ulid.ULID { return b.having("*") }

// before calls f once, before the next upload of a block's file.
func (b eraseBed) before(file string, f func(block ulid.ULID)) {
	var called atomic.Bool
	b.bucket.refuse = func(op, name string) error {
		if op == "upload" && path.Base(name) == file && called.CompareAndSwap(false, true) {
			id, _ := blockOf(name)
			f(id)
		}
		return nil
	}
}

func spare(bytes int64) func() int64 { return func() int64 { return bytes } }

func TestAFailedCompactionLeavesOnlyItsInputs(t *testing.T) {
	newPair := pairBeds(t)
	for fault, want := range map[string]error{
		"none": nil, "damaged input": errUnreadable, "missing index": errUnreadable, "corrupted upload": errIncomplete,
		"deleted tenant": os.ErrInvalid, deletionMark: ErrRelist, noCompactMark: ErrRelist,
		"small disk": ErrTooLarge, "disk fills up": ErrTooLarge, "small heap": ErrTooLarge, "huge input": ErrTooLarge,
	} {
		t.Run(fault, func(t *testing.T) {
			b, ids := newPair(t)
			inputs, c := b.list().Catalogue().Of("a"), Compactor{newRewriter(b.bucket, t.TempDir())}
			c.Limits = RewriteLimits{SpareBytes: spare(1 << 40), HeapBytes: 1 << 20}
			var marked []ulid.ULID
			switch fault {
			case "damaged input":
				b.flipChunkBit(ids[1])
			case "missing index":
				require.NoError(t, os.Remove(b.pathOf(ids[1], indexName)))
			case "corrupted upload":
				b.before(indexName, b.flipChunkBit)
			case "deleted tenant":
				b.before(indexName, func(ulid.ULID) { c.Confirm = func(context.Context, Erasure) error { return want } })
			case deletionMark:
				marked = ids[1:]
				b.before(indexName, func(ulid.ULID) { b.markLikeThanos(ids[1], "manual") })
			case noCompactMark:
				b.before(indexName, func(ulid.ULID) { require.NoError(t, os.WriteFile(b.pathOf(ids[1], fault), []byte("{}"), 0o600)) })
			case "small disk":
				c.Limits.SpareBytes = spare(3*(inputs[0].Bytes+inputs[1].Bytes) - 1)
			case "disk fills up":
				c.Limits.SpareBytes = func() int64 {
					downloads, _ := os.ReadDir(c.Dir)
					return int64(len(inputs)-len(downloads)) << 30
				}
			case "small heap":
				c.Limits.HeapBytes = 200
			case "huge input":
				inputs[0].Bytes = MaxRewriteBytes
			}
			err := c.Compact(t.Context(), erasureOf(), inputs)
			require.ErrorIs(t, err, want)
			require.NoError(t, os.Remove(c.Dir), "the directory is empty")
			switch fault {
			case "none":
				require.Equal(t, ids, b.having(deletionMark))
				require.Equal(t, 2*samples, readable(t, b.root, b.onlyLive().ID))
				return
			case "damaged input", "missing index":
				require.ErrorContains(t, err, ids[1].String())
			}
			require.Equal(t, ids, b.stored())
			require.Equal(t, marked, b.having(deletionMark))
		})
	}
}

func TestAPurgeFindsTheOutputOfARunningCompaction(t *testing.T) {
	b, _ := pairBeds(t)(t)
	n := b.list()
	b.before(metaName, func(ulid.ULID) { // after the last confirmation
		p := Purger{Bucket: b.bucket, Uploads: b.uploads, Inventory: n}
		_, err := p.Mark(t.Context(), Purge{Tenant: "a", Through: 1}, nil)
		require.NoError(t, err)
	})
	require.NoError(t, b.mergeAll(n))
	require.Equal(t, Swept{Deleted: 3}, b.sweepNow(n))
	require.Empty(t, b.stored())
}

func TestInputsAreMarkedAndDeletedOnlyWithACompleteReplacement(t *testing.T) {
	newPair := pairBeds(t)
	for _, lost := range []string{"nothing", indexName, "chunks/000001", metaName} {
		t.Run(lost, func(t *testing.T) {
			b, ids := newPair(t)
			require.NoError(t, b.mergeAll(b.list()))
			require.NoError(t, os.Remove(b.pathOf(ids[0], deletionMark))) // as after a crash
			n, output := b.list(), b.onlyLive()
			require.NoError(t, os.RemoveAll(b.pathOf(output.ID, lost)))
			c := Compactor{newRewriter(b.bucket, t.TempDir())}
			err := c.MarkSuperseded(t.Context(), erasureOf(), n.Catalogue().Of("a")[:1], &output)
			swept := b.sweepNow(n)
			if lost == "nothing" {
				require.NoError(t, err)
				require.Equal(t, Swept{Deleted: 2}, swept)
				return
			}
			require.ErrorIs(t, err, ErrBadReplacement)
			require.Equal(t, ids[1:], b.having(deletionMark))
			require.Len(t, swept.Failures, 1)
			require.ErrorIs(t, swept.Failures[0], ErrBadReplacement)
			require.Equal(t, 2*samples, readable(t, b.root, ids[0])+readable(t, b.root, ids[1]))
		})
	}
}

func TestOfTwoEqualOutputsOnlyTheHigherIDIsMarked(t *testing.T) {
	b, _ := pairBeds(t)(t)
	n := b.list()
	b.before(metaName, func(ulid.ULID) { require.NoError(t, b.mergeAll(n)) })
	require.NoError(t, b.mergeAll(n))
	outputs, c := b.list().Catalogue().Of("a")[2:], Compactor{newRewriter(b.bucket, t.TempDir())}
	require.Error(t, c.MarkSuperseded(t.Context(), erasureOf(), outputs[:1], &outputs[1]))
	require.NoError(t, c.MarkSuperseded(t.Context(), erasureOf(), outputs[1:], &outputs[0]))
	require.Equal(t, Swept{Deleted: 3}, b.sweepNow(n))
	require.Equal(t, 2*samples, readable(t, b.root, outputs[0].ID))
}

func TestAnOversizedBlockIsErasedOnceItFits(t *testing.T) {
	block := secretBlock(t, false)
	for name, limits := range map[string]RewriteLimits{"index": {SpareBytes: spare(1)}, "rewrite": {SpareBytes: spare(2000)}, "heap": {HeapBytes: 200}} {
		b := newEraseBed(t)
		id, e := b.put(block), newEraser(b.bucket, t.TempDir())
		e.Limits = limits
		got, err := e.Erase(t.Context(), erasureOf(secretDeletion))
		require.NoError(t, err, name)
		require.False(t, got.Proves(secretDeletion), name)
		require.Equal(t, BlockOversized, got.Left[0].Reason, name)
		require.Equal(t, id, b.onlyLive().ID, name)
		e.Limits = RewriteLimits{SpareBytes: spare(1 << 30), HeapBytes: 1 << 20}
		_, err = e.Erase(t.Context(), erasureOf(secretDeletion))
		require.NoError(t, err, name)
		b.requireErased(samples, secretDeletion)
	}
}

func TestAnEraserDownloadsEachIndexOnceForTheSameDeletions(t *testing.T) {
	b, ids := pairBeds(t)(t)
	e := newEraser(b.bucket, t.TempDir())
	// downloads runs a round. It does not count the blocks that this round uploads and reads back.
	downloads := func(all ...Deletion) (blocks []ulid.ULID) {
		b.bucket.refuse = func(op, name string) error {
			id, _ := blockOf(name)
			if op == "get" && path.Base(name) == indexName && !slices.Contains(b.bucket.names, name) {
				blocks = append(blocks, id)
			}
			return nil
		}
		b.bucket.names = nil
		_, err := e.Erase(t.Context(), erasureOf(all...))
		require.NoError(t, err)
		return blocks
	}
	require.Equal(t, ids, downloads(secretDeletion))
	require.Empty(t, downloads(secretDeletion))
	late := b.put(secretBlock(t, false))
	require.Equal(t, []ulid.ULID{late}, downloads(secretDeletion))
	require.Empty(t, downloads(secretDeletion))
	require.ElementsMatch(t, b.stored(), downloads(secretDeletion, deletionOf(2, "job", "x", 0, hour)))
}
