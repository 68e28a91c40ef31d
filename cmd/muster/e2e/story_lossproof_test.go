package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func (b *historyBed) useBucket(dir string) {
	b.stop(0)
	b.bucket = dir
	b.nodes[0].cfg.Bucket = bucketConfig(dir)
	b.start(0)
	b.settle()
}

func TestAMistypedBucketNeitherCausesNorHidesALoss(t *testing.T) {
	for want, vanishes := range map[string]bool{"50 complete": false, "0 with a warning": true} {
		t.Run(want, func(t *testing.T) {
			withHistory(t, 1, func(t *testing.T, b *historyBed) {
				b.awaitListing()
				right := b.bucket
				empty := b.copyOfDirectory(0)
				block := b.upload(5 * time.Hour)
				b.awaitListing()
				b.useBucket(t.TempDir())
				b.await("the block is uploaded again", func() bool { return b.liveSamples() == 50 })
				b.awaitListing()
				require.NotContains(t, b.alarms(0), "has lost")
				if vanishes {
					require.NoError(t, os.RemoveAll(block))
				}

				b.stop(0) // the node keeps its catalogue, but not its samples
				require.NoError(t, os.Rename(filepath.Join(b.nodes[0].cfg.DataDir, "catalogue.json.gz"), filepath.Join(empty, "catalogue.json.gz")))
				b.replaceDirectory(0, empty)
				b.nodes[0].cfg.Bucket = bucketConfig(right)
				b.start(0)
				b.awaitListing()
				require.Equal(t, want, b.result(0))
				require.Equal(t, vanishes, strings.Contains(b.alarms(0), "has lost"), b.alarms(0))
			})
		})
	}
}

func TestABackupFromBeforeAMoveTrustsLaterCompactions(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importOld(twoMonths + time.Hour)
		b.importOld(twoMonths + 2*time.Hour)
		backup := b.backup()
		b.stop(0)
		moved := b.restore(backup)
		b.cli(moved, "bucket", "take-over")
		b.cli(moved, "settings", "set", "deletion_delay=0")
		b.cli(moved, "series", "delete", "-t", "a", "--now", "unrelated")
		b.await("one block is left", func() bool { return len(b.blocksWith("index")) == 1 })
		b.stop(moved)

		b.start(0)
		b.awaitListing()
		b.cli(0, "bucket", "take-over")
		b.awaitListing()
		require.Equal(t, "4000 complete", b.result(0))
		require.NotContains(t, b.alarms(0), "bucket")
	})
}

func TestErasedSamplesCountTowardsASecondUpload(t *testing.T) {
	for selector, c := range map[string]struct{ nodes, left int }{`old{instance=~"host-000."}`: {3, 40}, "old": {1, 0}} {
		t.Run(selector, func(t *testing.T) {
			withHistory(t, c.nodes, func(t *testing.T, b *historyBed) {
				b.cli(0, "settings", "set", "history=read") // the bucket's block keeps the deleted series
				block := b.upload(5 * time.Hour)
				b.cli(0, "series", "delete", "-t", "a", "--now", selector)
				b.awaitListing()
				require.NoError(t, os.RemoveAll(block))
				b.awaitListing()
				b.await("the loss is over", func() bool { return !strings.Contains(b.alarms(0), "has lost") })
				require.Equal(t, c.left, b.liveSamples())
			})
		})
	}
}

func TestAWithdrawalEndsOnlyTheNamedReportAndCanBeUndone(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		kept := filepath.Base(b.importOld(twoMonths))
		block, other := b.importOld(2*twoMonths), b.importOld(3*twoMonths)
		id, aside := filepath.Base(block), filepath.Join(t.TempDir(), "block")
		withdraw := func(args ...string) string {
			b.cli(1, append([]string{"bucket", "withdraw-loss"}, args...)...)
			time.Sleep(15 * time.Second)
			return b.result(2)
		}
		require.NoError(t, os.Rename(block, aside))
		require.NoError(t, os.RemoveAll(other))
		b.awaitListing()
		require.Equal(t, "2000 with a warning", withdraw(filepath.Base(other)))
		b.shows(1, "is not reported as lost", "bucket", "withdraw-loss", id, kept)
		require.Equal(t, "2000 with a warning", withdraw(id, "--dry-run"))
		require.Equal(t, "2000 complete", withdraw(id))
		require.NotContains(t, b.alarms(0), "bucket")
		require.Regexp(t, "loss withdrawn.*"+id, b.cli(0, "cluster", "events"))
		b.awaitListing()
		require.Regexp(t, id+" +a +withdrawn", b.cli(2, "bucket", "losses"))

		require.Equal(t, "2000 with a warning", withdraw(id, "--undo"))
		require.Contains(t, b.alarms(0), id)
		require.Regexp(t, "loss reinstated.*"+id, b.cli(0, "cluster", "events"))
		b.cli(1, "cluster", "accept-loss")
		require.Equal(t, "2000 with a warning", b.result(1))
		require.Equal(t, "2000 complete", withdraw(id))

		require.NoError(t, os.Rename(aside, block))
		b.awaitListing()
		require.NoError(t, os.RemoveAll(block))
		b.awaitListing()
		require.Equal(t, "2000 with a warning", b.result(2), "a second loss of the block")
	})
}
