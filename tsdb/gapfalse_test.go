package tsdb

import (
	"math"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// asOlderRelease runs f without updating the manifests, and leaves the run.json of an older release.
func asOlderRelease(t require.TestingT, cfg Config, f func()) {
	kept := cfg.ManifestDir + ".kept"
	require.NoError(t, os.MkdirAll(cfg.ManifestDir, 0o700))
	require.NoError(t, os.Rename(cfg.ManifestDir, kept))
	f()
	require.NoError(t, os.RemoveAll(cfg.ManifestDir))
	require.NoError(t, os.Rename(kept, cfg.ManifestDir))
	var run struct {
		BootID string `json:"boot_id"`
		Synced int64  `json:"synced"`
		Clean  bool   `json:"clean"`
	}
	require.NoError(t, durable.ReadJSON(filepath.Join(cfg.Dir, runName), &run))
	require.NoError(t, durable.WriteJSON(filepath.Join(cfg.Dir, runName), run))
}

func TestAnUpgradeDeclaresNoGap(t *testing.T) {
	testkit.Long(t)
	template := busyDataDir(t)
	for _, rolledBack := range []bool{false, true} {
		d := template.clone(t)
		if !rolledBack {
			require.NoError(t, os.RemoveAll(d.config().ManifestDir))
		}
		asOlderRelease(t, d.config(), func() {
			db := reopenDB(t, d.config())
			db.SetTenants([]Settings{{Key: acme, Retention: 4 * time.Hour}}, nil)
			require.NoError(t, db.Cut(t.Context(), acme))
			db.retainAll(t.Context())
			d.write(t, db, 1, 0)
			closeDB(t, db)
		})
		db := reopenDB(t, d.config())
		db.retainAll(t.Context())
		require.Empty(t, db.Status(acme).Gaps)
		closeDB(t, db)
		d.remove(t, "wal", 0)
		require.NotEmpty(t, reopenDB(t, d.config()).Status(acme).Gaps, "the manifest was rebuilt")
	}
}

func TestRetentionWorksWhileNoManifestCanBeWritten(t *testing.T) {
	d, db := idleDataDir(t)
	require.NoError(t, os.Mkdir(filepath.Join(d.config().ManifestDir, acme.String()+manifestSuffix+".tmp"), 0o700))
	db.SetTenants([]Settings{{Key: acme, Retention: time.Minute}}, nil)
	db.retainAll(t.Context())
	require.Empty(t, blocksOf(t, db))
	closeDB(t, db)
	require.Empty(t, reopenDB(t, d.config()).Status(acme).Gaps)
}

// Simulate a kill just before and just after each write of the manifest. Files change between two
// writes, so these moments are the extreme cases.
func TestAKillAtAnyWriteOfTheManifestDeclaresNoGap(t *testing.T) {
	testkit.Long(t)
	d := busyDataDir(t)
	var mu sync.Mutex
	var images []*dataDir
	kill := func() {
		mu.Lock()
		defer mu.Unlock()
		images = append(images, d.clone(t))
	}
	cfg := d.config()
	cfg.savingManifest = kill
	db := reopenDB(t, cfg)
	for range 2 {
		d.write(t, db, 200, 0)
		d.write(t, db, 1, lateBy)
		d.clock.advance(2 * time.Hour)
		db.cutDue(t.Context())
	}
	d.write(t, db, 1, 0)
	_, err := db.EvictMoved(t.Context(), acme, 0, func(uint64) bool { return true })
	require.NoError(t, err)
	addCopy(t, db)
	d.clock.advance(2 * time.Hour)
	db.cutDue(t.Context())
	whole := len(images)
	for _, keep := range []time.Duration{8 * time.Hour, time.Minute} {
		db.SetTenants([]Settings{{Key: acme, Retention: keep}}, nil)
		db.retainAll(t.Context())
		kill()
	}
	require.Empty(t, blocksOf(t, db))
	d.write(t, db, 1, 0)
	db.SetTenants(nil, []Key{acme})
	closeDB(t, db)
	kill()
	for i, image := range images {
		db := reopenDB(t, image.config())
		require.NoError(t, db.all()[0].files.check(math.MaxInt))
		require.Empty(t, db.Gaps().All(), "kill %d of %d", i, len(images))
		if i < whole {
			image.requireLossesInGaps(t, db)
		}
		closeDB(t, db)
	}
}

// The process is killed at each manifest write while it recovers from a lost WAL segment and
// quarantines a damaged block. The losses must still be reported after the restart.
func TestAKillDuringTheRecoveryHidesNoLoss(t *testing.T) {
	testkit.Long(t)
	d := busyDataDir(t)
	d.remove(t, "wal/0*", -1)
	d.remove(t, "archive/*/index", 2)
	var images []*dataDir
	cfg := d.config()
	cfg.savingManifest = func() { images = append(images, d.clone(t)) }
	db := reopenDB(t, cfg)
	gapsOf := func(db *DB) []Gap {
		gaps := db.Status(acme).Gaps
		for i := range gaps {
			gaps[i].Noticed = 0 // ignore the detection time, because a repeated recovery detects the loss again
		}
		return gaps
	}
	lost, gaps := d.requireLossesInGaps(t, db), gapsOf(db)
	closeDB(t, db)
	require.NotEmpty(t, images)
	for _, image := range images {
		db := reopenDB(t, image.config())
		require.Equal(t, gaps, gapsOf(db))
		require.Equal(t, lost, image.requireLossesInGaps(t, db))
		closeDB(t, db)
	}
}
