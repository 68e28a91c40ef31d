package tsdb

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// mountBtrfs returns a directory on a new btrfs file system.
func mountBtrfs(t *testing.T) string {
	image, dir := filepath.Join(t.TempDir(), "image"), t.TempDir()
	require.NoError(t, os.WriteFile(image, nil, 0o600))
	require.NoError(t, os.Truncate(image, 4<<30))
	for _, command := range [][]string{{"mkfs.btrfs", "-q", image}, {"mount", "-o", "loop", image, dir}} {
		if out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput(); err != nil {
			testkit.NotRun(t, fmt.Sprintf("root and btrfs: %v: %s", err, out))
		}
	}
	t.Cleanup(func() { require.NoError(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

func usedBytes(t *testing.T, dir string) int64 {
	f, err := os.Open(dir)
	require.NoError(t, err)
	defer f.Close()
	for range 2 { // btrfs frees extents in the transaction after their removal
		require.NoError(t, unix.Syncfs(int(f.Fd())))
	}
	var fs unix.Statfs_t
	require.NoError(t, unix.Statfs(dir, &fs))
	return int64(fs.Blocks-fs.Bfree) * fs.Bsize
}

func TestSmallBlocksOccupyLittleOfABtrfsDisk(t *testing.T) {
	testkit.Long(t)
	b := &erasureBed{t: t, clock: newClock(start.Add(90 * time.Minute))}
	b.open(Config{Dir: mountBtrfs(t)})
	empty := usedBytes(t, b.cfg.Dir)
	for range 3 {
		b.scrape(0, leakedSeries)
		b.scrape(time.Minute, leakedSeries)
		b.nextWindow()
	}
	require.Less(t, usedBytes(t, b.cfg.Dir)-empty, int64(blockSegment/4), "blocks of the head and of late samples")
	b.deleteLeak()
	for windows := 0; b.erase() != nil; windows++ {
		require.Less(t, windows, 10)
		b.nextWindow()
	}
	require.Less(t, usedBytes(t, b.cfg.Dir)-empty, int64(blockSegment/4), "rewritten blocks")
	b.requireErased()
}
