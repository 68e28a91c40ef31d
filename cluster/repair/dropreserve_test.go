package repair

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// A node whose uploaded blocks fill its disk drops blocks only until it has no shortage. If copying
// needs more free space than that, the copying and the removal that waits for it never end.
func TestANodeDropsUploadedBlocksUntilItHasSpaceForABackfill(t *testing.T) {
	const size, step = 100 << 30, 64 << 20
	free := int64(0)
	db := tsdb.New(tsdb.Config{Dir: t.TempDir(), Bucket: unusedBucket{}, Limits: &oslimit.Limits{FakeFree: func(string) (int64, bool) { return free, true }}})
	drop := func() {
		for onDisk, _ := db.Space().Shortage(); onDisk > 0; onDisk, _ = db.Space().Shortage() {
			free += step
		}
	}
	drop()
	require.ErrorIs(t, checkReserve(free, size, db.Space().KeepFree), errLowDiskSpace, "without copying, the node drops no more than it must")
	drop()
	require.NoError(t, checkReserve(free, size, db.Space().KeepFree))
}

// unusedBucket is the bucket of a DB without blocks.
type unusedBucket struct{ tsdb.Bucket }
