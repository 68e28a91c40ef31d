package importer

import (
	"context"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

// undoBed is a bucket into which blocks are imported.
type undoBed struct {
	jobtest.EraseBed
	importer *Importer
}

func newUndoBed(t *testing.T) undoBed {
	b := jobtest.NewEraseBed(t)
	return undoBed{b, NewImporter(*b.Uploads, func(context.Context, layout.ImportTarget) error { return nil }, time.Now)}
}

// secretImport returns a block with two series, of which SecretDeletion selects one.
func secretImport(t *testing.T, site string) ImportBlock {
	found, err := FindImports(shiptest.SecretBlock(t, false).Dir, shiptest.ImportTarget, map[string]string{"site": site})
	require.NoError(t, err)
	return found[0]
}

func (b undoBed) send(number uint64, block ImportBlock, filtered ...uint64) error {
	time.Sleep(time.Millisecond)
	_, err := block.Send(b.T.Context(), func(r io.Reader) error {
		_, err := b.importer.For(number, filtered).Receive(b.T.Context(), "a", r)
		return err
	})
	return err
}

func (b undoBed) imports() []*Import {
	all, err := b.importer.Imports(b.T.Context(), b.List().Catalogue(), shiptest.ImportTarget)
	require.NoError(b.T, err)
	return all
}

func (b undoBed) undoFirst() error {
	return b.importer.Undo(b.T.Context(), shiptest.ImportTarget, b.imports()[0])
}

func (b undoBed) has(block ImportBlock, current ...layout.Deletion) bool {
	present, err := b.importer.Present(b.T.Context(), b.List().Catalogue(), "a", current...)
	require.NoError(b.T, err)
	return block.IsIn(present)
}

// live returns the live blocks after a listing like a node's.
func (b undoBed) live() []catalogue.Block {
	n := &listing.Inventory{Bucket: b.Bucket, Uploads: b.Uploads, Header: catalogue.Header{Labels: shiptest.ImportTarget.Labels}}
	n.Marker = &listing.Purger{Bucket: b.Bucket, Uploads: b.Uploads}
	require.NoError(b.T, n.List(b.T.Context()))
	require.NoError(b.T, n.Count(b.T.Context()))
	return slices.DeleteFunc(n.Catalogue().Of("a"), func(b catalogue.Block) bool { return !b.IsLive() })
}

func (b undoBed) compact(all ...layout.Deletion) {
	c := rewrite.Compactor{Rewriter: jobtest.NewRewriter(b.Bucket, b.T.TempDir())}
	require.NoError(b.T, c.Compact(b.T.Context(), jobtest.ErasureOf(all...), b.live()))
}

func TestAnUndoRemovesOnlyItsImportAfterRewritesAndACrashAtAnyStep(t *testing.T) {
	testkit.Long(t)
	x, y, other := secretImport(t, "x"), secretImport(t, "y"), secretImport(t, "other")
	for step, want := range []ImportState{ImportUndoable, ImportUndoing, ImportUndoing} { // the record and two marks
		b := newUndoBed(t)
		require.NoError(t, b.send(1, x))
		require.NoError(t, b.send(1, y))
		b.compact()
		b.Erase(shiptest.SecretDeletion)
		require.NoError(t, b.send(2, other))
		var writes atomic.Int64
		b.Bucket.Refuse = func(op, _ string) error {
			if op == "upload" && writes.Add(1) == int64(step+1) {
				return io.ErrClosedPipe
			}
			return nil
		}
		require.ErrorIs(t, b.undoFirst(), io.ErrClosedPipe)
		require.Equal(t, want, b.imports()[0].State)
		require.Equal(t, want == ImportUndoable, b.has(x, shiptest.SecretDeletion))
		require.NoError(t, b.undoFirst())
		require.Equal(t, ImportUndone, b.imports()[0].State)
		require.Equal(t, listing.Swept{Deleted: 4}, jobtest.SweeperOf(b.List()).Sweep(t.Context()))
		require.Equal(t, 2*shiptest.Samples, shiptest.SamplesIn(t, b.Root))
		require.True(t, b.has(other))
	}
}

func TestABlockThatArrivesAfterAnUndoIsMarkedUnlessItHasOtherSamples(t *testing.T) {
	testkit.Long(t)
	x, y := secretImport(t, "x"), secretImport(t, "y")
	for name, c := range map[string]struct {
		second uint64
		run    func(undoBed)
		live   int
		want   ImportState
	}{
		"upload":                    {1, func(b undoBed) { require.NoError(t, b.send(1, x)) }, 0, ImportUndone},
		"compaction":                {1, func(b undoBed) { b.compact() }, 0, ImportUndone},
		"erasure":                   {1, func(b undoBed) { b.Erase(shiptest.SecretDeletion) }, 0, ImportUndone},
		"with another import":       {2, func(b undoBed) { b.compact() }, 1, ImportMerged},
		"with an unnumbered import": {0, func(b undoBed) { b.compact() }, 1, ImportMerged},
	} {
		b := newUndoBed(t)
		require.NoError(t, b.send(1, x))
		require.NoError(t, b.send(c.second, y))
		b.Before(layout.MetaName, func(ulid.ULID) { require.NoError(t, b.undoFirst()) })
		c.run(b)
		require.Len(t, b.live(), c.live, name)
		require.Equal(t, c.want, b.imports()[0].State, name)
		require.ErrorIs(t, b.send(1, x), ErrImportUndone)
	}
}

func TestANewTenantOfTheSameNameHasNoImports(t *testing.T) {
	b, successor := newUndoBed(t), shiptest.ImportTarget
	require.NoError(t, b.send(1, secretImport(t, "x")))
	successor.Incarnation++
	all, err := b.importer.Imports(t.Context(), b.List().Catalogue(), successor)
	require.NoError(t, err)
	require.Empty(t, all)
}
