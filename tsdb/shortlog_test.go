package tsdb

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/tsdb/wlog"
	"github.com/stretchr/testify/require"
)

// After a power cut, the WAL can end before the samples of a series' m-mapped chunks. The series then has no head chunk.
func TestLateSamplesAreStoredAfterAWALThatEndsEarly(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Now: newClock(start).now}
	db := reopenDB(t, cfg)
	first := start.UnixMilli() - 1_000_000
	mustPut(t, db, floatsOf("m", sample{first, 1}))
	segment := wlog.SegmentName(filepath.Join(engineOf(t, db).dir, "wal"), 0)
	short, err := os.Stat(segment)
	require.NoError(t, err)
	for i := range int64(490) {
		mustPut(t, db, floatsOf("m", sample{first + 2000*(i+1), 1}))
	}
	closeDB(t, db)
	require.NoError(t, os.Truncate(segment, short.Size()))

	db = reopenDB(t, cfg)
	before := len(heldReadings(t, db, "m"))
	late := first + 100_500
	mustPut(t, db, floatsOf("m", sample{late, 7}))
	got := heldReadings(t, db, "m")
	require.Equal(t, sampleValue{v: 7}, got[late])
	require.Len(t, got, before+1)
}
