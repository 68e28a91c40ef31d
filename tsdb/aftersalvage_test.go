package tsdb

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/oslimit"
)

func TestAfterASalvageOfAFutureSampleConflictsAreRefused(t *testing.T) {
	for name, boot := range map[string]string{"crash": "one", "power cut": "two"} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: newClock(start).now, BootID: "one", ChunkFileBytes: 1 << 16}
			db, base := reopenDB(t, cfg), start.UnixMilli()
			mustStore(t, db, series{metric("up"), []sample{{base, 1}}}, series{metric("ahead"), []sample{{start.Add(5 * time.Minute).UnixMilli(), 1}}})
			abandon(t, db)
			cfg.BootID = boot
			db = reopenDB(t, cfg)
			mustStore(t, db, series{metric("up"), []sample{{base + 1000, 2}}})
			expect(t, write(t, db, false, series{metric("up"), []sample{{base + 1000, 3}}}), Conflict)
			expect(t, write(t, db, false, series{metric("up"), []sample{{base + 2000, 4}, {base + 2000, 5}}}), Stored, Conflict)
			mustStore(t, db, series{metric("up"), []sample{{base + 2000, 4}}})
			abandon(t, db)
			cfg.BootID = "three"
			db = reopenDB(t, cfg)
			expect(t, write(t, db, false, series{metric("up"), []sample{{base + 2000, 6}}}), Conflict)
		})
	}
}

func TestAfterASalvageAndARestartSeriesKeepTheirPlaceInTheLimit(t *testing.T) {
	for name, boot := range map[string]string{"crash": "one", "power cut": "two"} {
		t.Run(name, func(t *testing.T) {
			q := Quota{Series: 10, Slots: whole(64)}
			cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: newClock(start).now, BootID: "one", ChunkFileBytes: 1 << 16, Quota: func(Key) Quota { return q }}
			db, base := reopenDB(t, cfg), start.UnixMilli()
			mustStore(t, db, hosts(10, base, 1)...)
			abandon(t, db)
			cfg.BootID = boot
			closeDB(t, reopenDB(t, cfg))
			db = reopenDB(t, cfg)
			write(t, db, false, series{metric("excess"), []sample{{base + 1, 1}}})
			mustStore(t, db, hosts(10, base+1, 1)...)
			require.NoError(t, db.Cut(t.Context(), acme))
			closeDB(t, db)
			require.Zero(t, reopenDB(t, cfg).Series(acme), "a compaction ends the readmission")
		})
	}
}

func TestATenantIsReadableWhileTheDiskHasNoRoomForItsSalvage(t *testing.T) {
	cfg, base := loseSeriesRecord(t, true, 0), start.UnixMilli()
	var full atomic.Bool
	cfg.BootID, cfg.Limits = "two", &oslimit.Limits{FakeFree: func(string) (int64, bool) { return 1, full.Load() }}
	db := reopenDB(t, cfg)
	// Only a late sample makes the salvage check the free space.
	mustStore(t, db, series{metric("first"), []sample{{base - 1, 2}}})
	abandon(t, db)
	full.Store(true)
	cfg.BootID = "three"
	db = reopenDB(t, cfg)
	expectHeld(t, db, `{__name__="first"}`, sample{base - 1, 2}, sample{base, 1})
	require.ErrorIs(t, refused(t, db, base+1), ErrNotReady)

	full.Store(false)
	tenant, err := db.find(acme)
	require.NoError(t, err)
	tenant.mu.Lock()
	tenant.retryAt = time.Time{}
	tenant.mu.Unlock()
	require.Eventually(t, func() bool {
		_, _, err := db.Append(t.Context(), acme, shareOf(series{metric("new"), []sample{{base + 1, 3}}}), false, false, make([]Outcome, 1))
		return err == nil
	}, time.Minute, 10*time.Millisecond)
	closeDB(t, db)
	db = reopenDB(t, cfg)
	expectHeld(t, db, `{__name__="first"}`, sample{base - 1, 2}, sample{base, 1})
	expectHeld(t, db, `{__name__="new"}`, sample{base + 1, 3})
}
