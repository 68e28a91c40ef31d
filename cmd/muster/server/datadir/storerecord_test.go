package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestAnUnmountedDiskIsNotANewStore simulates a mount point with a fake device lookup.
func TestAnUnmountedDiskIsNotANewStore(t *testing.T) {
	for _, below := range []string{"", "data/muster"} {
		root := t.TempDir()
		disk := filepath.Join(root, "disk")
		dir := filepath.Join(disk, below)
		mounted := true
		r := storeRecord{dir, func(path string) (uint64, error) {
			if mounted && strings.HasPrefix(path, disk) {
				return 2, nil
			}
			return 1, nil
		}}
		require.NoError(t, os.MkdirAll(dir, 0o700))
		require.NoError(t, r.CheckMounted(), "the first start")
		require.NoError(t, r.Save([16]byte{0x3f}))

		mounted = false
		err := r.CheckMounted()
		require.ErrorContains(t, err, "store 3f000000000000000000000000000000 is missing from "+dir+": is the disk mounted at "+disk+"?")

		mounted = true
		require.NoError(t, r.CheckMounted(), "a new disk")
		mounted = false
		require.NoError(t, os.WriteFile(filepath.Join(dir, "store_id"), []byte("an older one\n"), 0o600))
		require.Error(t, r.CheckMounted(), "another store is below the mount")
		require.NoError(t, os.WriteFile(filepath.Join(dir, "store_id"), fmt.Appendf(nil, "%x\n", [16]byte{0x3f}), 0o600))
		require.NoError(t, r.CheckMounted(), "the store was moved")
	}
}

func TestTheSystemsDiskNeedsNoRecord(t *testing.T) {
	root := t.TempDir()
	r := storeRecord{filepath.Join(root, "data"), func(string) (uint64, error) { return 1, nil }}
	require.NoError(t, r.Save([16]byte{1}))
	left, err := os.ReadDir(root)
	require.NoError(t, err)
	require.Empty(t, left)
}
