package tsdb

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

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
