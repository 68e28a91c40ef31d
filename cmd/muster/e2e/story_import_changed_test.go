package e2e

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

// tombstoneSite deletes a series from a block, as the API of Prometheus does. The block keeps its ID.
func tombstoneSite(t *testing.T, dir, site string) {
	block, err := promtsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(t, err)
	require.NoError(t, block.Delete(t.Context(), 0, time.Now().UnixMilli(), labels.MustNewMatcher(labels.MatchEqual, "site", site)))
	require.NoError(t, block.Close())
}

func TestADeletionExcusesOnlyItsOwnSamplesInARepeatedImport(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		dir := hourToImport(t, hourTwoMonthsAgo(), 1, "deleted", "gone", "kept")
		b.loseBlocks(b.importAsBlock(dir))
		b.cli(0, "series", "delete", "-t", "a", "--now", `{site="deleted"}`)
		tombstoneSite(t, dir, "gone")
		b.failToImport(dir)
		b.awaitListing()
		require.Equal(t, "60 with a warning", b.result(0))
	})
}

func TestACompactionWithOtherSeriesDoesNotCompleteARepeatedImport(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		start := hourTwoMonthsAgo()
		dir := hourToImport(t, start, 1, "gone", "kept")
		b.loseBlocks(b.importAsBlock(dir))
		tombstoneSite(t, dir, "gone")
		b.importAsBlock(dir)
		b.importAsBlock(hourToImport(t, start, 1, "north", "south"))
		require.Equal(t, "180 with a warning", b.result(0))
		b.onlyBlock()
		require.Equal(t, "180 with a warning", b.result(0))
	})
}
