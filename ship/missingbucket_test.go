package ship_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/shiptest"
)

func TestAMistypedDirectoryDoesNotBecomeTheBucket(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	b.Monitor(t, folderAt(t, b.Root))
	id := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	b.Sync(t)

	other := filepath.Join(t.TempDir(), "bukket")
	bucket := b.Monitor(t, folderAt(t, other))
	require.ErrorContains(t, bucket.Probe(t.Context()), other+" does not exist")
	require.NoDirExists(t, other)
	require.True(t, b.Ledger.Doubted())

	require.NoError(t, b.Monitor(t, folderAt(t, b.Root)).Probe(t.Context()))
	require.True(t, b.IsShipped(0, id), "the corrected configuration repeats no upload")

	require.NoError(t, os.Mkdir(other, 0o700))
	require.NoError(t, b.Monitor(t, folderAt(t, other)).Probe(t.Context()), "the operator has created the directory")
}

func TestTheFirstBucketOfANodeMayBeANewDirectory(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	require.NoError(t, b.Monitor(t, folderAt(t, filepath.Join(t.TempDir(), "new"))).Probe(t.Context()))
}
