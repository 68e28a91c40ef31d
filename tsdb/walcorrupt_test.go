package tsdb

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheGapOfACorruptLogCoversEveryLostSample(t *testing.T) {
	for name, test := range map[string]struct {
		log     string
		restart bool // makes the corrupt record the last of its segment
		boot    string
	}{
		"WAL with newer head chunks":             {walName, false, "one"},
		"WBL":                                    {wblName, false, "one"},
		"end of an old WAL segment, a power cut": {walName, true, "two"},
		"end of an old WBL segment, a power cut": {wblName, true, "two"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newClock(start)
			cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BootID: "one", ChunkFileBytes: 1 << 16}
			db, written := reopenDB(t, cfg), start.UnixMilli()
			mustStore(t, db, series{metric("busy"), []sample{{written, 1}}}, series{metric("rare"), []sample{{written - 1, 1}}})
			lost := sample{written, 2}
			if test.log == wblName {
				lost.t -= 2
			}
			mustStore(t, db, series{metric("rare"), []sample{lost}})
			segment := filepath.Join(db.Path(acme), test.log, "00000000")
			end, err := os.Stat(segment)
			require.NoError(t, err)
			if test.restart {
				closeDB(t, db)
				db = reopenDB(t, cfg)
			}
			for range 600 {
				c.advance(10 * time.Second)
				mustStore(t, db, series{metric("busy"), []sample{{c.now().UnixMilli(), 1}}})
			}
			db.syncAll()
			abandon(t, db)
			content, err := os.ReadFile(segment)
			require.NoError(t, err)
			content[end.Size()-2] ^= 0xff
			require.NoError(t, os.WriteFile(segment, content, 0o600))

			cfg.BootID = test.boot
			db = reopenDB(t, cfg)
			require.NotContains(t, held(t, db, acme)[`{__name__="rare"}`], lost)
			gaps := db.Status(acme).Gaps
			require.True(t, slices.ContainsFunc(gaps, func(g Gap) bool { return g.Mint <= written }), "written at %d, gaps %v", written, gaps)
		})
	}
}

func TestAPartlyWrittenRecordLeavesOnlyAShortGap(t *testing.T) {
	for _, boot := range []string{"one", "two"} {
		c := newClock(start)
		cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BootID: "one", ChunkFileBytes: 1 << 16}
		db := reopenDB(t, cfg)
		for range 3 {
			db.syncAll()
			c.advance(time.Minute)
			mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 0.1}}})
		}
		segment := filepath.Join(db.Path(acme), walName, "00000000")
		end, err := os.Stat(segment)
		require.NoError(t, err)
		abandon(t, db)
		require.NoError(t, os.Truncate(segment, end.Size()-5))
		cfg.BootID = boot
		require.Equal(t, start.Add(2*time.Minute).UnixMilli(), reopenDB(t, cfg).Status(acme).Gaps[0].Mint)
	}
}

// A disk may persist unsynced pages in any order.
func TestAHoleInUnsyncedRecordsIsOnlyAPowerCut(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: newClock(start).now, BootID: "one", ChunkFileBytes: 1 << 16}
	db := reopenDB(t, cfg)
	mustStore(t, db, hosts(1, start.UnixMilli(), 1)...)
	require.NoError(t, db.SyncLogs())
	mustStore(t, db, hosts(3000, start.UnixMilli()+1, 1)...)
	abandon(t, db)
	wal := filepath.Join(db.Path(acme), walName, "00000000")
	content, err := os.ReadFile(wal)
	require.NoError(t, err)
	require.Greater(t, len(bytes.TrimRight(content, "\x00")), 8192)
	clear(content[4096:8192])
	require.NoError(t, os.WriteFile(wal, content, 0o600))
	cfg.BootID = "two"
	db = New(cfg)
	db.SetTenants(withFsync, nil)
	require.NoError(t, db.Open(t.Context()))
	defer closeDB(t, db)
	for _, g := range db.Status(acme).Gaps {
		require.True(t, g.PowerCut)
	}
}
