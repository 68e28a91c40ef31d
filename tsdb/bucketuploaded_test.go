package tsdb

import (
	"sync"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestATimeIsUploadedOnlyIfAllItsSamplesAre(t *testing.T) {
	var bucket sync.Map
	db := openDB(t, func(cfg *Config) {
		cfg.Bucket = &fakeBucket{uploaded: func(_ Key, id ulid.ULID) bool {
			_, ok := bucket.Load(id)
			return ok
		}}
	})
	cutAndUpload := func(uploaded func() bool) {
		require.NoError(t, db.Cut(t.Context(), acme))
		require.False(t, uploaded(), "a block waits for its upload")
		blocks, err := BlocksIn(db.Path(acme))
		require.NoError(t, err)
		for _, b := range blocks {
			bucket.Store(b.ULID, true)
		}
		require.True(t, uploaded())
	}
	old := time.Now().Add(-20 * time.Minute).UnixMilli()
	uploaded := func() bool { return db.Uploaded(acme, "b", old-1000, old) }
	require.True(t, uploaded(), "there are no samples")
	require.False(t, db.Uploaded(Key{Tenant: "unknown", Incarnation: 1}, "b", 0, old))

	mustStore(t, db, series{metric("m"), []sample{{old, 1}, {old + 5000, 1}}})
	require.False(t, uploaded(), "a sample is in the head")
	cutAndUpload(uploaded)
	mustStore(t, db, series{metric("m"), []sample{{old + 60_000, 1}}})
	require.True(t, uploaded(), "the head has only newer samples")
	mustStore(t, db, series{metric("m"), []sample{{old - 500, 1}}})
	require.False(t, uploaded(), "a late sample is in the head")
	cutAndUpload(uploaded)

	require.NoError(t, engineOf(t, db).archive.add(t.TempDir(), blockSpan{ulid.Make(), old, old + 1}))
	require.False(t, uploaded(), "an archived block waits for its upload")
	require.True(t, db.Uploaded(acme, "b", old+1, old+5000))
}

// A block fetched from another replica is missing from the record of uploads until the shipper's
// next scan, so its own metadata must show whether its samples are in the bucket.
func TestAFetchedBlockIsUploadedIfItsSourcesWere(t *testing.T) {
	db := openDB(t, func(cfg *Config) { cfg.Bucket = &fakeBucket{} })
	mustStore(t, db, series{metric("m"), []sample{{time.Now().UnixMilli(), 1}}})
	old := time.Now().Add(-24 * time.Hour).UnixMilli()
	fetch := func(bucket string) {
		require.NoError(t, db.AddBlock(acme, func(string) (promtsdb.BlockMeta, error) {
			meta := promtsdb.BlockMeta{MinTime: old, MaxTime: old + 1, Stats: promtsdb.BlockStats{NumSamples: 1}}
			blockdir.MarkShipped(&meta, bucket)
			return meta, nil
		}))
	}
	fetch("b")
	require.True(t, db.Uploaded(acme, "b", old, old))
	require.False(t, db.Uploaded(acme, "other", old, old))
	fetch("")
	require.False(t, db.Uploaded(acme, "b", old, old), "the source of the second block had not uploaded it")
}
