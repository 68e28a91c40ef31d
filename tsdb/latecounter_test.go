package tsdb

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLateSamplesAreCountedOnce(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: newClock(start).now}
	db, now := reopenDB(t, cfg), start.UnixMilli()
	at := func(back time.Duration) []sample { return []sample{{now - back.Milliseconds(), 1}} }
	mustStore(t, db, series{metric("up"), at(0)}, series{metric("new"), at(time.Hour)})
	require.Zero(t, db.LateSamples(), "the first sample of a series is not late")
	mustStore(t, db, series{metric("up"), at(2 * time.Minute)}) // this old sample enables out-of-order ingestion
	require.EqualValues(t, 1, db.LateSamples())
	mustStore(t, db, series{metric("up"), append(at(4*time.Minute), at(3*time.Minute)...)})
	require.EqualValues(t, 3, db.LateSamples())
	expect(t, write(t, db, true, series{metric("up"), at(4 * time.Minute)}), Stored)
	require.EqualValues(t, 3, db.LateSamples(), "a repeated sample was held already")

	closeDB(t, db)
	db = reopenDB(t, cfg)
	mustStore(t, db, series{metric("up"), at(5 * time.Minute)})
	require.EqualValues(t, 1, db.LateSamples(), "those of the log are not new")
}
