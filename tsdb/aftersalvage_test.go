package tsdb

import (
	"testing"
	"time"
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
		})
	}
}
