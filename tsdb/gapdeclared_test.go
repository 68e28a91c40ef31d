package tsdb

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A data directory that was rolled back to an older copy is also missing samples of tenants that
// the copy does not contain. Losses that were recorded earlier are kept.
func TestADeclaredGapHoldsForAllTenants(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BootID: "one"}
	db := reopenDB(t, cfg)
	own := Gap{Mint: 1, Maxt: 2, Noticed: start.UnixMilli()}
	require.NoError(t, db.state.declareGap(acme, own))
	closeDB(t, db)

	since := c.now()
	c.advance(time.Hour)
	gap := Gap{Mint: since.UnixMilli(), Maxt: c.now().UnixMilli(), Noticed: c.now().UnixMilli()}
	require.NoError(t, New(cfg).Gaps().Declare(since, since)) // record the loss of samples before the DB is opened
	db = reopenDB(t, cfg)
	later := Key{Tenant: "later", Incarnation: 9}
	db.SetTenants([]Settings{{Key: later}}, nil)
	require.Equal(t, []Gap{own, gap}, db.Status(acme).Gaps)
	require.Equal(t, []Gap{gap}, db.Status(later).Gaps)
}

// A declared loss must extend to its given end time, even if the machine's clock is behind that
// time after a restart.
func TestADeclaredGapReachesTheLastUseOfTheNewerDirectory(t *testing.T) {
	c := newClock(start)
	db := openDB(t, withClock(c, 2*time.Hour))
	c.advance(-8 * time.Hour)
	require.NoError(t, db.Gaps().Declare(start, start.Add(time.Hour)))
	require.Equal(t, []Gap{{Mint: start.UnixMilli(), Maxt: start.Add(time.Hour).UnixMilli(), Noticed: c.now().UnixMilli()}}, db.Status(acme).Gaps)
}

// After a month-long power failure, the missing samples are repaired one day at a time. The
// repaired days must merge into a single recorded time range.
func TestPartsOfAPowerCutThatWereFetchedAreOneGap(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BootID: "one"}
	db := reopenDB(t, cfg)
	mustStore(t, db, series{metric("up"), []sample{{c.now().UnixMilli(), 1}}})
	abandon(t, db)
	cfg.BootID = "two"
	c.advance(30 * 24 * time.Hour)
	db = reopenDB(t, cfg)
	whole := Gap{Mint: start.UnixMilli(), Maxt: c.now().UnixMilli(), PowerCut: true}
	expectGaps(t, db, whole)
	const day = 24 * 60 * 60 * 1000
	for end := whole.Maxt; end >= whole.Mint; end -= day + 1 { // repair the newest day first, as the real repair loop does
		part := Gap{Mint: max(end-day, whole.Mint), Maxt: end}
		left := part
		left.Fetched = true
		require.NoError(t, db.Gaps().Fill(part, map[Key][]Gap{acme: {left}}, db.Gaps().Added()))
	}
	whole.Fetched = true
	expectGaps(t, db, whole)
}

// A second loss of samples covers the same period as the first, and the clock was set back in
// between. It must still count as a new loss.
func TestALaterLossIsNoticedLaterAndIsNotRefetched(t *testing.T) {
	c := newClock(start)
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, BootID: "one"}
	db := reopenDB(t, cfg)
	require.NoError(t, db.state.declareGap(acme, Gap{Mint: 1, Maxt: 2}))
	first := db.Gaps().All()[0]
	require.NoError(t, db.Gaps().MarkRefetched(first, db.Gaps().Added()))
	closeDB(t, db)

	c.advance(-time.Hour)
	db = reopenDB(t, cfg)
	added := db.Gaps().Added()
	require.NoError(t, db.state.declareGap(acme, Gap{Mint: 1, Maxt: 2}))
	second := Gap{Mint: 1, Maxt: 2, Noticed: first.Noticed + 1}
	require.ErrorIs(t, db.Gaps().MarkRefetched(second, added), ErrGapAdded)
	first.Refetched = true
	require.ElementsMatch(t, []Gap{first, second}, db.Gaps().Of(acme))

	require.NoError(t, db.Gaps().MarkRefetched(second, db.Gaps().Added()))
	second.Refetched = true
	require.Equal(t, []Gap{second}, db.Gaps().Of(acme))
}
