package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
)

func TestARaisedRetentionWithdrawsOnlyItsOwnMarks(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importOld(twoMonths)
		b.importOld(2 * twoMonths)
		numbers := regexp.MustCompile(`"number": ?(\d+)`).FindAllStringSubmatch(b.cli(0, "bucket", "imports", "-o", "json"), -1)
		b.importOld(6 * twoMonths)
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "30d", "--now")
		b.awaitListing()
		require.Equal(t, "0 complete", b.result(0))
		b.cli(0, "bucket", "undo-import", "-t", "a", numbers[1][1])
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "300d")
		require.Equal(t, "0 with a warning", b.result(0))
		b.await("the other blocks are deleted", func() bool { return b.marks() == 0 })
		require.Equal(t, "2000 complete", b.result(0))
		require.Empty(t, b.blocksWith("no-compact-mark.json"))
		require.NotContains(t, b.alarms(0), "bucket")
	})
}

func TestTheInputsOfALostReplacementReturnUnlessTheyWereErased(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "settings", "set", "deletion_delay=0")
		b.importOld(twoMonths + time.Hour)
		b.importOld(twoMonths + 2*time.Hour)
		replacement := b.newBlock(func() { b.await("the blocks are merged", func() bool { return b.marks() == 2 }) })
		b.awaitListing()
		require.NoError(t, os.RemoveAll(replacement))
		b.awaitListing()
		require.Equal(t, "4000 complete", b.result(0))
		require.NotContains(t, b.alarms(0), "bucket")

		b.await("one block is left", func() bool { return len(b.blocksWith("index")) == 1 })
		replacement = b.newBlock(func() {
			b.cli(0, "series", "delete", "-t", "a", "--now", `old{i="0000"}`)
			b.await("the block is rewritten", func() bool { return b.marks() == 1 })
		})
		require.NoError(t, os.RemoveAll(replacement))
		b.awaitListing()
		require.Equal(t, 1, b.marks())
		require.Equal(t, "0 with a warning", b.result(0))
		require.Contains(t, b.alarms(0), "deletion marks hide samples")
	})
}

func TestAVanishedBlockIsMissingUntilItReturns(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		b.importOld(twoMonths)
		block := b.importOld(2 * twoMonths)
		aside := filepath.Join(t.TempDir(), "block")
		require.NoError(t, os.Rename(block, aside))
		b.awaitListing()
		b.stop(0)
		b.awaitListing()
		require.Equal(t, "2000 with a warning", b.result(1))
		require.Contains(t, b.alarms(2), filepath.Base(block))
		require.Contains(t, b.cli(1, "cluster", "accept-loss"), filepath.Base(block))
		require.NotContains(t, b.alarms(2), "bucket")
		b.awaitListing()
		require.Equal(t, "2000 with a warning", b.result(1))
		require.NoError(t, os.Rename(aside, block))
		b.awaitListing()
		require.Equal(t, "4000 complete", b.result(1))
	})
}

func TestNodesUploadALostBlockAgain(t *testing.T) {
	for name, c := range map[string]struct {
		nodes  int
		file   string
		listed bool
	}{
		"missing":                    {5, "", true},
		"missing before any listing": {3, "", false},
		"without chunks":             {3, "chunks", true},
		"without meta.json":          {1, "meta.json", true},
	} {
		t.Run(name, func(t *testing.T) {
			withHistory(t, c.nodes, func(t *testing.T, b *historyBed) {
				block := b.upload(5 * time.Hour)
				if c.listed {
					b.awaitListing()
				}
				require.NoError(t, os.RemoveAll(filepath.Join(block, c.file)))
				b.awaitListing()
				require.Contains(t, b.alarms(0), filepath.Base(block))
				require.Equal(t, "50 complete", b.result(0))
				b.stop(0)
				b.start(0)
				b.settle()
				b.newBlock(func() { b.cutAndShip("a") })
				b.awaitListing()
				require.NotContains(t, b.alarms(0), "bucket")
				require.Equal(t, 50, b.liveSamples())
			})
		})
	}
}

func TestASecondUploadOmitsDeletedSeries(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		block := b.upload(5 * time.Hour)
		b.awaitListing()
		require.NoError(t, os.RemoveAll(block))
		b.cli(0, "series", "delete", "-t", "a", "--now", `old{instance="host-0000"}`)
		b.await("the other samples are in the bucket", func() bool { return b.liveSamples() > 0 })
		require.Equal(t, 49, b.liveSamples())
		b.await("the loss is over", func() bool { return !strings.Contains(b.alarms(0), "has lost") })
	})
}

func TestNodesNoticeThatTheyUseDifferentCopiesOfTheBucket(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		b.upload(5 * time.Hour)
		b.awaitListing()
		copied := t.TempDir()
		synctest.Wait()
		require.NoError(t, os.CopyFS(copied, os.DirFS(b.bucket)))
		b.upload(3 * time.Hour)
		b.bucket = copied
		for i, n := range slices.Backward(b.nodes) {
			b.stop(i)
			n.cfg.Bucket = bucketConfig(copied)
			b.start(i)
			b.awaitListing()
			require.Equal(t, i > 0, strings.Contains(b.alarms(0), "different copies of the bucket"), b.alarms(0))
		}
		b.await("the copy has all samples", func() bool { return b.liveSamples() == 100 && !strings.Contains(b.alarms(0), "bucket") })
	})
}

func TestAnArchivedBlockStopsNoOtherWork(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		id := filepath.Base(b.importOld(3 * twoMonths))
		b.importOld(2 * twoMonths)
		b.faults.Archived.Store(&id)
		require.Equal(t, "status 503", b.result(0))
		b.shows(0, id, "cluster", "status")
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "100d", "--now")
		b.awaitListing()
		require.Equal(t, 2, b.marks())

		foreign := filepath.Base(blockToImport(t, b.bucket, 1, twoMonths, layout.Thanos{}))
		b.faults.Archived.Store(&foreign)
		b.importOld(twoMonths)
		b.await("the expired blocks are deleted", func() bool { return b.marks() == 0 })
		require.Equal(t, "2000 with a warning", b.result(0))
		require.Contains(t, b.alarms(0), foreign)
		require.NotContains(t, b.alarms(0), "failing")
	})
}

func TestAFullBucketIsStillFreed(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		kept := b.importOld(twoMonths)
		unmarked := b.importOld(2 * twoMonths)
		b.importOld(3 * twoMonths)
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "150d", "--now")
		b.awaitListing()
		b.faults.Full.Store(true)
		time.Sleep(3 * time.Minute)
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "100d", "--now")
		b.await("the marked block is deleted", func() bool { return b.marks() == 0 })
		require.DirExists(t, unmarked)
		b.await("the block that cannot be marked is deleted", func() bool { return len(b.blocksWith("index")) == 1 })
		require.DirExists(t, kept)
		b.faults.Full.Store(false)
		b.awaitListing()
		require.Equal(t, "2000 complete", b.result(1))
		require.NotContains(t, b.alarms(0), "bucket")
	})
}

func TestTheStatusNamesThePermissionToWithdrawMarks(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "settings", "set", "history=read")
		b.faults.KeepsBlocks.Store(true)
		b.importOld(twoMonths)
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "30d", "--now")
		b.await("the block is marked", func() bool { return b.marks() == 1 })
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "300d")
		b.awaitListing()
		require.Equal(t, "0 with a warning", b.result(0))
		require.Regexp(t, `s3:DeleteObject.*deletion-mark.json`, b.alarms(0))
		b.faults.KeepsBlocks.Store(false)
		b.awaitListing()
		require.Equal(t, "2000 complete", b.result(0))
		require.NotContains(t, b.alarms(0), "mark")
	})
}
