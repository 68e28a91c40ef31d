package e2e

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// copyOfDirectory returns a copy of the data directory of node i, which may be running.
func (b *historyBed) copyOfDirectory(i int) string {
	dir := b.t.TempDir()
	synctest.Wait()
	require.NoError(b.t, os.CopyFS(dir, os.DirFS(b.nodes[i].cfg.DataDir)))
	return dir
}

// replaceDirectory moves dir to the data directory of the stopped node i.
func (b *historyBed) replaceDirectory(i int, dir string) {
	require.NoError(b.t, os.RemoveAll(b.nodes[i].cfg.DataDir))
	require.NoError(b.t, os.Rename(dir, b.nodes[i].cfg.DataDir))
}

func TestAVolumeSnapshotOfARunningNodeDoesNotTakeItsBucket(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importOld(twoMonths)
		b.awaitListing()
		clone := b.spare()
		dir := b.copyOfDirectory(0)
		b.nodes[clone].cfg.Name = "n1"
		// A snapshot of a volume or a virtual machine keeps the inode numbers.
		require.NoError(t, os.Remove(filepath.Join(dir, "store_id")))
		require.NoError(t, os.Link(filepath.Join(b.nodes[0].cfg.DataDir, "store_id"), filepath.Join(dir, "store_id")))
		b.replaceDirectory(clone, dir)
		b.start(clone)
		b.awaitListing()
		b.cli(clone, "tenant", "delete", "a", "--now")
		b.awaitListing()
		require.Equal(t, "2000 complete", b.result(0), b.alarms(0))
	})
}

func TestACopyDeletesNothingFromTheFullBucketOfARunningOriginal(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		block := b.importOld(twoMonths)
		b.cli(0, "settings", "set", "deletion_delay=5m")
		b.awaitListing()
		b.cli(0, "tenant", "delete", "a")
		backup := b.backup()
		b.cli(0, "tenant", "undelete", "a")
		b.faults.Full.Store(true)
		b.restore(backup)
		time.Sleep(40 * time.Minute)
		require.FileExists(t, filepath.Join(block, "index"), b.alarms(0))
	})
}

func TestAMovedOriginalStillDistrustsTheReplacementsOfACopy(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importOld(twoMonths)
		b.awaitListing()
		backup := b.backup()
		b.stop(0)
		i := b.restore(backup)
		b.cli(i, "bucket", "take-over")
		b.cli(i, "series", "delete", "-t", "a", "--now", `old{i="0000"}`)
		b.await("the copy has replaced the block", func() bool { return b.marks() == 1 })
		b.stop(i)

		b.replaceDirectory(0, b.copyOfDirectory(0)) // the original returns on a new disk
		b.start(0)
		b.awaitListing()
		require.Equal(t, "2000 complete", b.result(0), b.alarms(0))
	})
}
