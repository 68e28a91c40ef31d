package e2e

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
)

const twoMonths = 60 * 24 * time.Hour

// cloneDirectory copies the data directory of n1, which it restarts, and returns the copy's stopped node.
func (b *historyBed) cloneDirectory() int {
	i := b.spare()
	b.nodes[i].cfg.Name = "n1"
	b.stop(0)
	require.NoError(b.t, os.CopyFS(b.nodes[i].cfg.DataDir, os.DirFS(b.nodes[0].cfg.DataDir)))
	b.start(0)
	return i
}

func TestACopyDoesNotChangeTheOriginalsBucket(t *testing.T) {
	for name, start := range map[string]func(*historyBed) int{
		"a backup": func(b *historyBed) int { return b.restore(b.backup()) },
		"a data directory": func(b *historyBed) int {
			i := b.cloneDirectory()
			b.start(i)
			return i
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, 1, func(t *testing.T, b *historyBed) {
				b.importOld(twoMonths)
				b.cli(0, "settings", "set", "deletion_delay=0")
				b.awaitListing()
				clone := start(b)
				b.awaitListing()
				b.cli(clone, "tenant", "delete", "a", "--now")
				time.Sleep(30 * time.Minute)
				require.Zero(t, b.marks())
				require.Contains(t, b.alarms(clone), "only reads the bucket")
				require.NotContains(t, b.alarms(0), "bucket")
				require.Equal(t, "2000 complete", b.result(0))

				b.stop(0) // the copy has seen the original alive, also after its own restart
				b.stop(clone)
				b.start(clone)
				time.Sleep(30 * time.Minute)
				require.Zero(t, b.marks())
			})
		})
	}
}

func TestARestoredClusterResumesByItself(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importOld(twoMonths)
		b.cli(0, "settings", "set", "deletion_delay=20m")
		b.awaitListing()
		backup := b.backup()
		b.stop(0)
		i := b.restore(backup)
		b.cli(i, "tenant", "delete", "a", "--now")
		b.cli(i, "tenant", "create", "b")
		block := blockToImport(t, t.TempDir(), 1, twoMonths, layout.Thanos{})
		b.shows(i, "muster bucket take-over", "bucket", "import", "-t", "b", block)
		time.Sleep(28 * time.Minute)
		b.cli(i, "bucket", "import", "-t", "b", block)
		time.Sleep(15 * time.Minute)
		require.Zero(t, b.marks())
		b.await("the tenant's block is marked", func() bool { return b.marks() == 1 })
	})
}

func TestAReturningOriginalDoesNotFollowACopy(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importOld(twoMonths)
		backup := b.backup()
		b.stop(0)
		i := b.restore(backup)
		b.cli(i, "bucket", "take-over", "--dry-run")
		b.shows(i, "only reads the bucket", "cluster", "status")
		b.cli(i, "bucket", "take-over")
		b.cli(i, "series", "delete", "-t", "a", "--now", `old{i="0000"}`)
		b.await("the copy has replaced the block", func() bool { return b.marks() == 1 })
		b.awaitListing()
		b.stop(i)

		b.start(0)
		b.cli(0, "settings", "set", "deletion_delay=0")
		ageDeletionMarks(b.bucket)
		time.Sleep(30 * time.Minute)
		require.Equal(t, "2000 complete", b.result(0))
		require.Contains(t, b.alarms(0), "a copy of this cluster has marked 1 block")
		require.Contains(t, b.alarms(0), "a copy of this cluster has written 1 block")
		require.Contains(t, b.cli(0, "bucket", "take-over"), "to remove: 1")
		b.awaitListing()
		require.Zero(t, b.marks())
		require.Equal(t, "2000 complete", b.result(0))
	})
}

func TestADeletionErasesTheBlocksOfATenantThatTheBackupLacks(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		backup := b.backup()
		b.cli(0, "tenant", "create", "b")
		b.cli(0, "bucket", "import", "-t", "b", blockToImport(t, t.TempDir(), 1, twoMonths, layout.Thanos{}))
		b.stop(0)
		i := b.restore(backup)
		b.cli(i, "bucket", "take-over")
		b.cli(i, "tenant", "create", "b")
		b.cli(i, "cluster", "accept-loss")
		b.cli(i, "series", "delete", "-t", "b", "--now", "old")
		b.await("the deletion is erased", func() bool { return strings.Contains(b.cli(i, "series", "deletions", "-o", "json"), `"erased"`) })
		require.Empty(t, b.blocksWith("index"))
	})
}
