package tsdb

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheGapOfALostWALDoesNotReachBackToTheLastLateSample(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Now: c.now}
	db := reopenDB(t, cfg)
	mustPut(t, db, floatsOf("m", sample{start.UnixMilli(), 1}))
	mustPut(t, db, floatsOf("m", sample{start.UnixMilli() - 1000, 1}))
	for range 6 {
		c.advance(2 * time.Hour)
		mustPut(t, db, floatsOf("m", sample{c.now().UnixMilli(), 1}))
		db.cutDue(t.Context())
	}
	e := engineOf(t, db)
	compacted := e.blocksEnd()
	closeDB(t, db)
	require.NoError(t, os.RemoveAll(filepath.Join(e.dir, walName)))

	gaps := reopenDB(t, cfg).Status(acme).Gaps
	require.Len(t, gaps, 1)
	require.LessOrEqual(t, time.Duration(compacted-gaps[0].Mint)*time.Millisecond, time.Duration(0), "the gap includes compacted times")
}

// Release 0.5.0 was restarted before the upgrade, and took the manifest's times from a head without the skipped sample.
func TestASkippedSampleBeforeTheHeadIsRestoredOrInAGapIfTheWBLIsLost(t *testing.T) {
	b := newEvictionBed(t)
	b.dropped.Store(new(func() { b.write(2000) }))
	b.evictUnguarded()
	later := start.Add(4 * time.Hour)
	b.cfg.Now = newClock(later).now
	b.restart(false)
	mustPut(t, b.db, floatsOf("other", sample{later.UnixMilli(), 1}))
	mustPut(t, b.db, floatsOf("other", sample{later.UnixMilli() - 1000, 1}))
	b.db.cutDue(t.Context())
	dir := engineOf(t, b.db).dir
	closeDB(t, b.db)
	b.downgradeManifest()

	intact := b.cfg
	intact.Dir = t.TempDir()
	require.NoError(t, os.CopyFS(intact.Dir, os.DirFS(b.cfg.Dir)))
	b.db = reopenDB(t, intact)
	b.requireAll()
	closeDB(t, b.db)

	require.NoError(t, os.RemoveAll(filepath.Join(dir, wblName)))
	db, skipped := reopenDB(t, b.cfg), start.UnixMilli()+2000
	if _, restored := heldReadings(t, db, "m")[skipped]; !restored {
		gaps := db.Status(acme).Gaps
		require.NotEmpty(t, gaps)
		require.LessOrEqual(t, gaps[0].Mint, skipped)
	}
}
