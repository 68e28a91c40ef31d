package tsdb

import (
	"sync"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
)

func TestTheExpiryOfUnshippedSamplesIsReportedUntilTheirUpload(t *testing.T) {
	var bucket sync.Map
	db := openDB(t, func(cfg *Config) {
		cfg.Bucket = &fakeBucket{uploaded: func(_ Key, id ulid.ULID) bool {
			_, ok := bucket.Load(id)
			return ok
		}}
	})
	expiry := func(keep time.Duration) int64 {
		db.SetTenants([]Settings{{Key: acme, Retention: keep}}, nil)
		db.retainAll(t.Context())
		return db.UnshippedExpiry()
	}
	const keep = 10 * time.Minute
	old := time.Now().Add(-20 * time.Minute).UnixMilli()
	requireHeld := func(sample int64, why string) {
		t.Helper()
		require.LessOrEqual(t, expiry(keep), sample+keep.Milliseconds(), why)
		require.Greater(t, expiry(keep), sample-(3*time.Hour).Milliseconds(), why)
	}
	cutAndUpload := func(sample int64) {
		require.NoError(t, db.Cut(t.Context(), acme))
		requireHeld(sample, "a block waits for its upload")
		blocks, err := BlocksIn(db.Path(acme))
		require.NoError(t, err)
		for _, b := range blocks {
			bucket.Store(b.ULID, true)
		}
		require.Zero(t, expiry(keep), "all blocks are uploaded")
	}
	require.Zero(t, expiry(keep), "there are no samples")
	mustStore(t, db, series{metric("m"), []sample{{old, 1}, {old + 5000, 1}}})
	require.Zero(t, expiry(24*time.Hour), "the sample expires tomorrow")
	require.Zero(t, expiry(0), "the sample never expires")
	requireHeld(old, "a sample is in the head")
	cutAndUpload(old)
	mustStore(t, db, series{metric("m"), []sample{{old - 60_000, 1}}})
	requireHeld(old-60_000, "a late sample is in the head")
	cutAndUpload(old - 60_000)

	older := old - (48 * time.Hour).Milliseconds()
	require.NoError(t, engineOf(t, db).archive.add(t.TempDir(), blockSpan{ulid.Make(), older, older + 1}))
	db.updateUnshippedExpiry()
	require.Equal(t, older+keep.Milliseconds(), db.UnshippedExpiry(), "an archived block waits for its upload")
}
