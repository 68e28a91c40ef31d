package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestADeletionIsNotErasedWhileAReturnedBlockHasItsSamples(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		block := b.importOld(twoMonths)
		aside := filepath.Join(t.TempDir(), "block")
		require.NoError(t, os.Rename(block, aside))
		b.awaitListing()
		b.cli(0, "cluster", "accept-loss")
		b.cli(0, "series", "delete", "-t", "a", "--now", `old{i="0000"}`)
		isErased := func() bool { return strings.Contains(b.cli(0, "series", "deletions", "-o", "json"), `"erased"`) }
		b.await("the deletion is erased", isErased)
		require.NoError(t, os.Rename(aside, block))
		time.Sleep(10 * time.Minute)
		require.Equal(t, "1000 complete", b.result(0))
		require.False(t, isErased() && b.liveSamples() == 2000, "the deletion is erased, but queries read a block with its samples")
	})
}

// mergeTwoImports returns the directory of the block that replaces two imports.
func (b *historyBed) mergeTwoImports() string {
	before := b.marks()
	b.cli(0, "settings", "set", "deletion_delay=0")
	b.importOld(twoMonths + time.Hour)
	b.importOld(twoMonths + 2*time.Hour)
	replacement := b.newBlock(func() { time.Sleep(7 * time.Minute) })
	require.Equal(b.t, before+2, b.marks())
	return replacement
}

func TestTheInputsOfAReplacementWithoutChunksReturnOnceItIsDeleted(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		replacement := b.mergeTwoImports()
		require.NoError(t, os.RemoveAll(filepath.Join(replacement, "chunks")))
		b.awaitListing()
		require.Equal(t, "status 503", b.result(0))
		require.Contains(t, b.alarms(0), "its inputs return if you delete it")
		require.NoError(t, os.RemoveAll(replacement))
		b.awaitListing()
		require.Equal(t, "4000 complete", b.result(0), b.alarms(0))
	})
}

func TestTheInputsOfALostReplacementReturnDespiteADeletionOfOtherSeries(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.write(0, "a", batch("other", 5, time.Now().Add(-5*time.Hour).UnixMilli())...)
		b.cutAndShip("a")
		b.cli(0, "series", "delete", "-t", "a", "--now", "other")
		b.await("the block of the deleted series is marked", func() bool { return b.marks() == 1 })
		require.NoError(t, os.RemoveAll(b.mergeTwoImports()))
		b.awaitListing()
		require.Equal(t, "4000 complete", b.result(0), b.alarms(0))
	})
}
