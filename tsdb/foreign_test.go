package tsdb

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// loseSeriesRecord leaves a closed DB whose WBL or head chunk files refer to a series that the WAL has
// lost. The WAL keeps the given number of bytes of the series' record.
func loseSeriesRecord(t *testing.T, late bool, keep int64) Config {
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: newClock(start.Add(time.Minute)).now, BootID: "one", ChunkFileBytes: 1 << 16}
	db, base := reopenDB(t, cfg), start.UnixMilli()
	mustStore(t, db, series{metric("first"), []sample{{base, 1}}})
	wal := filepath.Join(db.Path(acme), walName, "00000000")
	synced, err := os.Stat(wal)
	require.NoError(t, err)
	for i := range int64(400) {
		mustStore(t, db, series{metric("old"), []sample{{base + i, 2}}})
	}
	if late {
		mustStore(t, db, series{metric("old"), []sample{{base - 1, 2}}})
	}
	abandon(t, db)
	require.NoError(t, os.Truncate(wal, synced.Size()+keep))
	return cfg
}

func expectNoForeignSamples(t *testing.T, cfg Config) {
	db, own := reopenDB(t, cfg), sample{start.UnixMilli() + 1000, 3}
	mustStore(t, db, series{metric("new"), []sample{own}})
	closeDB(t, db)
	db = reopenDB(t, cfg)
	expectHeld(t, db, `{__name__="new"}`, own)
	expectHeld(t, db, `{__name__="first"}`, sample{start.UnixMilli(), 1})
	require.NotEmpty(t, db.Status(acme).Gaps)
}

func TestANewSeriesDoesNotInheritTheSamplesOfALostSeries(t *testing.T) {
	for files, late := range map[string]bool{"WBL": true, "head chunks": false} {
		t.Run("log repair/"+files, func(t *testing.T) { expectNoForeignSamples(t, loseSeriesRecord(t, late, 10)) })
		t.Run("power cut/"+files, func(t *testing.T) {
			cfg := loseSeriesRecord(t, late, 0)
			cfg.BootID = "two"
			db := New(cfg) // the first process after the power cut does not open the tenant
			require.NoError(t, db.Open(t.Context()))
			closeDB(t, db)
			expectNoForeignSamples(t, cfg)
		})
	}
}

func TestSeriesKeepTheirPlaceInTheLimitAfterAPowerCut(t *testing.T) {
	c, q := newClock(start), Quota{Series: 10, Slots: whole(64)}
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BootID: "one", ChunkFileBytes: 1 << 16, Quota: func(Key) Quota { return q }}
	db, base := reopenDB(t, cfg), start.UnixMilli()
	mustStore(t, db, hosts(10, base, 1)...)
	abandon(t, db)
	cfg.BootID = "two"
	db = reopenDB(t, cfg)
	expect(t, write(t, db, false, series{metric("excess"), []sample{{base + 1, 1}}}), SeriesLimit)
	expect(t, write(t, db, false, hosts(1, base, 77)...), Conflict)
	mustStore(t, db, hosts(9, base+1, 1)...)
	c.advance(4 * time.Hour)
	db.cutDue(t.Context())
	require.Zero(t, db.Series(acme), "a series that did not return is freed too")
}
