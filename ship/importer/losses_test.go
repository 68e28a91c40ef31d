package importer

import (
	"crypto/rand"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

func TestABlockThatLostSamplesIsImportedAgainOnceTheDeletionIsForgotten(t *testing.T) {
	testkit.Long(t)
	x, y := secretImport(t, "x"), secretImport(t, "y")
	unrelated := shiptest.DeletionOf(2, "job", "none", 0, 9*shiptest.Hour)
	for _, loss := range []string{"import", "erasure", "compaction", "erasure after a compaction"} {
		b := newUndoBed(t)
		require.NoError(t, b.send(0, y))
		if loss == "import" {
			filtered := x
			filtered.Deleted = shiptest.CompileDeletions(t, shiptest.SecretDeletion)
			require.NoError(t, b.send(1, filtered, shiptest.SecretDeletion.ID))
		} else {
			require.NoError(t, b.send(0, x))
		}
		switch loss {
		case "erasure":
			b.Erase(shiptest.SecretDeletion, unrelated)
		case "compaction":
			b.compact(shiptest.SecretDeletion, unrelated)
		case "erasure after a compaction":
			b.compact()
			b.Erase(shiptest.SecretDeletion, unrelated)
		}
		require.True(t, b.has(x, shiptest.SecretDeletion), loss)
		require.False(t, b.has(x, unrelated), loss)
		require.NoError(t, b.send(2, x))
		b.compact()
		require.True(t, b.has(x), loss)
	}
}

func TestABlockIsImportedAgainIfOnlyOnePartLostSamples(t *testing.T) {
	testkit.Long(t)
	x := foreignBlock(t)
	for _, name := range []string{"tenant_id", "exported_tenant_id"} {
		b, d := newUndoBed(t), shiptest.DeletionOf(1, name, "x", 0, shiptest.Hour)
		require.NoError(t, b.send(1, x))
		require.Len(t, b.live(), 2)
		require.Equal(t, 1, b.Erase(d).Marked)
		require.False(t, b.has(x), name)
		require.NoError(t, b.send(2, x))
		require.True(t, b.has(x), name)
	}
}

func TestOnlyDeletionsThatSelectASampleMatchAnImport(t *testing.T) {
	pending := shiptest.DeletionOf(1, "site", "fra", 19, 30) // an added label
	pending.Final = 0
	ids, err := foreignBlock(t).MatchingDeletions(t.Context(), layout.Deletions{
		pending,
		shiptest.DeletionOf(2, "tenant_id", "x", 0, 10), // a renamed label
		shiptest.DeletionOf(3, "site", "own", 12, 15),   // a gap
		shiptest.DeletionOf(4, "site", "fra", 20, 30),
		shiptest.DeletionOf(5, "site", "ams", 0, 30),
	}, nil)
	require.NoError(t, err)
	require.ElementsMatch(t, []uint64{1, 2}, ids)
}

func TestABlockIsImportedAgainIfEitherPartHasVanished(t *testing.T) {
	x := foreignBlock(t)
	for part := range 2 {
		b := newUndoBed(t)
		require.NoError(t, b.send(1, x))
		require.NoError(t, os.RemoveAll(filepath.Join(b.Root, b.live()[part].ID.String())))
		require.False(t, b.has(x), part)
		again := x
		var err error
		again.Present, err = b.importer.Present(t.Context(), b.List().Catalogue(), "a")
		require.NoError(t, err)
		require.NoError(t, b.send(2, again))
		require.True(t, b.has(x), part)
		require.Len(t, b.live(), 2)
	}
}

func TestTheSourcesOfALostBlockAreFoundDespiteAFailedUpload(t *testing.T) {
	first, second := ulid.MustNew(1, rand.Reader), ulid.MustNew(3, rand.Reader)
	failed := second
	require.NoError(t, failed.SetTime(2))
	known := layout.RecordedBlocks{Imported: map[ulid.ULID]bool{first: true, failed: true, second: true}}
	sources := []ulid.ULID{first, second}
	lost := &catalogue.Block{Compacted: true, FirstMs: 1, LastMs: 3, Digest: catalogue.DigestOf(sources)}
	require.ElementsMatch(t, sources, known.SourcesOfLost(lost, func(ulid.ULID) bool { return true }))
	require.Empty(t, known.SourcesOfLost(lost, func(id ulid.ULID) bool { return id != first }))
}

func TestImportsOmitFinalDeletions(t *testing.T) {
	for name, want := range map[string]uint64{"tenant_id": 26, "exported_tenant_id": 26, "site": 0} {
		b := foreignBlock(t)
		b.Deleted = shiptest.CompileDeletions(t, shiptest.DeletionOf(1, name, ".+", 0, shiptest.Hour))
		got, err := b.Send(t.Context(), func(io.Reader) error { return nil })
		require.NoError(t, err)
		require.Equal(t, want, got, name)
	}
}
