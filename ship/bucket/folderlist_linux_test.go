package bucket

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
	"golang.org/x/sys/unix"
)

func TestAnUnreadableDirectoryDoesNotStopAListing(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "lost+found"), 0))
	f, err := openFolder([]byte("directory: " + dir))
	require.NoError(t, err)
	require.NoError(t, f.Upload(t.Context(), "muster/object", strings.NewReader("")))

	// Root could read the directory. The thread ends with the test, because it stays locked.
	runtime.LockOSThread()
	var none [2]unix.CapUserData
	require.NoError(t, unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]))
	var names []string
	add := func(name string) error {
		names = append(names, name)
		return nil
	}
	require.NoError(t, f.Iter(t.Context(), "", add))
	require.NoError(t, f.Iter(t.Context(), "", add, objstore.WithRecursiveIter()))
	require.Equal(t, []string{"lost+found/", "muster/", "lost+found/" + Unlisted, "muster/object"}, names)
	require.Error(t, f.Iter(t.Context(), "lost+found/", add))
}
