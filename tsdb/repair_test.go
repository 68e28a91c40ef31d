package tsdb

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// A kill may leave a partial record at the end of the WAL. The TSDB repairs the WAL, but then skips
// the write-behind log until it is reopened.
func TestLateSamplesAreReadAfterARepair(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: newClock(start).now}
	db, at := reopenDB(t, cfg), start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{at, 1}}})
	mustStore(t, db, series{metric("up"), []sample{{at - 1000, 0}}})
	mustStore(t, db, series{metric("up"), []sample{{at + 1000, 2}}})
	path := db.Path(acme)
	closeDB(t, db)
	segments, err := filepath.Glob(filepath.Join(path, walName, "0*"))
	require.NoError(t, err)
	var last string
	for _, s := range segments {
		if info, err := os.Stat(s); err == nil && info.Size() > 0 {
			last = s
		}
	}
	b, err := os.ReadFile(last)
	require.NoError(t, err)
	end := len(b) - 1
	for b[end] == 0 { // skip the zero padding of the last WAL page
		end--
	}
	b[end] ^= 1
	require.NoError(t, os.WriteFile(last, b, 0o600))
	db = reopenDB(t, cfg)
	expectHeld(t, db, `{__name__="up"}`, sample{at - 1000, 0}, sample{at, 1})
}
