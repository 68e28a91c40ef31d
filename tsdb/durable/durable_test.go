package durable

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAFileIsReplacedCompletelyOrNotAtAll(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte("old"), 0o644))
	diskFull := errors.New("disk full")
	err := Replace(path, func(w io.Writer) error {
		_, err := w.Write([]byte("half"))
		return errors.Join(err, diskFull)
	})
	require.ErrorIs(t, err, diskFull)
	requireContent(t, path, "old")

	require.NoError(t, os.WriteFile(path+".tmp", []byte("left by a crash, and longer"), 0o600))
	require.NoError(t, WriteFile(path, []byte("new")))
	requireContent(t, path, "new")
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode())
}

func TestConcurrentWritersLeaveOneWholeContent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	var writers sync.WaitGroup
	for i := range 8 {
		writers.Go(func() {
			for range 5 {
				assert.NoError(t, WriteFile(path, bytes.Repeat([]byte{byte(i)}, 100+i)))
			}
		})
	}
	writers.Wait()
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	requireContent(t, path, string(bytes.Repeat(got[:1], 100+int(got[0]))))
}

// requireContent asserts that the file has the expected content and that no temporary file is left
// next to it.
func requireContent(t *testing.T, path, want string) {
	t.Helper()
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, want, string(got))
	all, err := os.ReadDir(filepath.Dir(path))
	require.NoError(t, err)
	require.Len(t, all, 1)
}

func TestDirectoriesAreMadeAndRemoved(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	for range 2 {
		require.NoError(t, MakeDir(dir))
	}
	require.NoError(t, WriteJSON(filepath.Join(dir, "x.json"), []int{1, 2}))
	var got []int
	require.NoError(t, ReadJSON(filepath.Join(dir, "x.json"), &got))
	require.Equal(t, []int{1, 2}, got)
	for range 2 {
		require.NoError(t, RemoveDir(dir))
	}
	left, err := os.ReadDir(filepath.Dir(dir))
	require.NoError(t, err)
	require.Empty(t, left)
	require.ErrorIs(t, ReadJSON(filepath.Join(dir, "x.json"), &got), os.ErrNotExist)
}
