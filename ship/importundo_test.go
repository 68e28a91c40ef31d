package ship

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
)

// undoBed is a bucket into which blocks are imported.
type undoBed struct {
	eraseBed
	importer *Importer
}

func newUndoBed(t *testing.T) undoBed {
	b := newEraseBed(t)
	return undoBed{b, NewImporter(*b.uploads, func(context.Context, ImportTarget) error { return nil }, time.Now)}
}

// secretImport returns a block with two series, of which secretDeletion selects one.
func secretImport(t *testing.T, site string) ImportBlock {
	found, err := FindImports(secretBlock(t, false).Dir, importTarget, map[string]string{"site": site})
	require.NoError(t, err)
	return found[0]
}

func (b undoBed) send(number uint64, block ImportBlock, filtered ...uint64) error {
	time.Sleep(time.Millisecond)
	_, err := block.Send(b.t.Context(), func(r io.Reader) error {
		_, err := b.importer.For(number, filtered).Receive(b.t.Context(), "a", r)
		return err
	})
	return err
}

func (b undoBed) imports() []*Import {
	all, err := b.importer.Imports(b.t.Context(), b.list().Catalogue(), importTarget)
	require.NoError(b.t, err)
	return all
}

func (b undoBed) undoFirst() error {
	return b.importer.Undo(b.t.Context(), importTarget, b.imports()[0])
}

func (b undoBed) has(block ImportBlock, current ...Deletion) bool {
	present, err := b.importer.Present(b.t.Context(), b.list().Catalogue(), "a", current...)
	require.NoError(b.t, err)
	return block.IsIn(present)
}

// live returns the live blocks after a listing like a node's.
func (b undoBed) live() []catalogue.Block {
	n := &Inventory{Bucket: b.bucket, Uploads: b.uploads, Header: catalogue.Header{Labels: importTarget.Labels}}
	n.Marker = &Purger{Bucket: b.bucket, Uploads: b.uploads}
	require.NoError(b.t, n.List(b.t.Context()))
	require.NoError(b.t, n.Count(b.t.Context()))
	return slices.DeleteFunc(n.Catalogue().Of("a"), func(b catalogue.Block) bool { return !b.IsLive() })
}

func (b undoBed) compact(all ...Deletion) {
	c := Compactor{newRewriter(b.bucket, b.t.TempDir())}
	require.NoError(b.t, c.Compact(b.t.Context(), erasureOf(all...), b.live()))
}

func TestAnUndoRemovesOnlyItsImportAfterRewritesAndACrashAtAnyStep(t *testing.T) {
	testkit.Long(t)
	x, y, other := secretImport(t, "x"), secretImport(t, "y"), secretImport(t, "other")
	for step, want := range []ImportState{ImportUndoable, ImportUndoing, ImportUndoing} { // the record and two marks
		b := newUndoBed(t)
		require.NoError(t, b.send(1, x))
		require.NoError(t, b.send(1, y))
		b.compact()
		b.erase(secretDeletion)
		require.NoError(t, b.send(2, other))
		var writes atomic.Int64
		b.bucket.refuse = func(op, _ string) error {
			if op == "upload" && writes.Add(1) == int64(step+1) {
				return io.ErrClosedPipe
			}
			return nil
		}
		require.ErrorIs(t, b.undoFirst(), io.ErrClosedPipe)
		require.Equal(t, want, b.imports()[0].State)
		require.Equal(t, want == ImportUndoable, b.has(x, secretDeletion))
		require.NoError(t, b.undoFirst())
		require.Equal(t, ImportUndone, b.imports()[0].State)
		require.Equal(t, Swept{Deleted: 4}, sweeperOf(b.list()).Sweep(t.Context()))
		require.Equal(t, 2*samples, samplesIn(t, b.root))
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
		"erasure":                   {1, func(b undoBed) { b.erase(secretDeletion) }, 0, ImportUndone},
		"with another import":       {2, func(b undoBed) { b.compact() }, 1, ImportMerged},
		"with an unnumbered import": {0, func(b undoBed) { b.compact() }, 1, ImportMerged},
	} {
		b := newUndoBed(t)
		require.NoError(t, b.send(1, x))
		require.NoError(t, b.send(c.second, y))
		b.before(metaName, func(ulid.ULID) { require.NoError(t, b.undoFirst()) })
		c.run(b)
		require.Len(t, b.live(), c.live, name)
		require.Equal(t, c.want, b.imports()[0].State, name)
		require.ErrorIs(t, b.send(1, x), ErrImportUndone)
	}
}

func TestANewTenantOfTheSameNameHasNoImports(t *testing.T) {
	b, successor := newUndoBed(t), importTarget
	require.NoError(t, b.send(1, secretImport(t, "x")))
	successor.Incarnation++
	all, err := b.importer.Imports(t.Context(), b.list().Catalogue(), successor)
	require.NoError(t, err)
	require.Empty(t, all)
}
