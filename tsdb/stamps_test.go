package tsdb

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func stampsAt(t *testing.T, db *DB, at int64) []Stamp {
	t.Helper()
	stamps, err := db.Stamps(acme, at, at)
	require.NoError(t, err)
	return stamps
}

func TestEveryKindOfAppendChangesOnlyItsStamps(t *testing.T) {
	const minute = 60_000
	db, at := openDB(t), start.UnixMilli()
	mustStore(t, db, series{metric("old"), []sample{{at - 300*minute, 1}}})
	unchanged := stampsAt(t, db, at-300*minute)
	for _, c := range []struct{ start, at int64 }{{at - 20*minute, at}, {at - 200*minute, at - 180*minute}} {
		zero, first := stampsAt(t, db, c.start), stampsAt(t, db, c.at)
		expect(t, since(t, db, false, c.start, series{metric("up"), []sample{{c.at, 1}}}), Stored)
		require.NotSubset(t, zero, stampsAt(t, db, c.start))
		require.NotSubset(t, first, stampsAt(t, db, c.at))
	}
	require.ElementsMatch(t, unchanged, stampsAt(t, db, at-300*minute))
}

func TestStampsAreBoundedAndNeverReturn(t *testing.T) {
	c := newClock(start)
	db, at := openDB(t, withClock(c, 2*time.Hour)), start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{at, 1}}})
	late := at - (commitMask + 1)
	before := stampsAt(t, db, late)
	for i := range int64(maxCommitRanges + 10) {
		mustStore(t, db, series{metric("up"), []sample{{late - i*(commitMask+1), 1}}})
		require.NotSubset(t, before, stampsAt(t, db, late))
	}
	ofHead := func() []Stamp { return engineOf(t, db).commits.stamps(0, math.MinInt64, math.MaxInt64) }
	require.Less(t, len(ofHead()), maxCommitRanges)
	c.advance(4 * time.Hour)
	db.cutDue(t.Context())
	require.Len(t, ofHead(), 1)
	require.NotSubset(t, before, stampsAt(t, db, late))
}

func TestStampsChangeWhenReplayedSamplesExpire(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1}
	withClock(c, 2*time.Hour)(&cfg)
	db, at := reopenDB(t, cfg), start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{at, 1}}})
	require.NoError(t, db.Close())
	db = reopenDB(t, cfg)
	db.SetTenants([]Settings{{Key: acme, Retention: 6 * time.Hour}}, nil)
	before := stampsAt(t, db, at)
	for range 3 {
		c.advance(4 * time.Hour)
		mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 1}}})
		db.cutDue(t.Context())
		db.retainAll(t.Context())
	}
	q, err := db.ChunkQuerier(acme, at, at)
	require.NoError(t, err)
	names, _, err := q.LabelNames(t.Context(), nil)
	require.NoError(t, err)
	require.NoError(t, q.Close())
	require.Empty(t, names, "the sample has expired")
	require.NotEqual(t, before, stampsAt(t, db, at))
}
