package blockdir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCopiedChunkFilesKeepTheirContent(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, ChunksName), 0o700))
	contents := map[string]string{"000001": strings.Repeat("samples", 100_000), "000002": "few"}
	originals := map[string]os.FileInfo{}
	for name, content := range contents {
		path := filepath.Join(dir, ChunksName, name)
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		info, err := os.Stat(path)
		require.NoError(t, err)
		originals[name] = info
		require.NoError(t, os.Link(path, filepath.Join(dir, name))) // the inode cannot be reused
	}
	scratch := filepath.Join(dir, "scratch")
	require.NoError(t, copyChunks(dir, scratch))
	require.NoDirExists(t, scratch)
	for name, want := range contents {
		path := filepath.Join(dir, ChunksName, name)
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, want, string(content))
		info, err := os.Stat(path)
		require.NoError(t, err)
		require.False(t, os.SameFile(originals[name], info))
	}
}
