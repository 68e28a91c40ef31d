package tsdb

import (
	"os"
	"testing"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

func TestTheRecordOfFetchedSamplesExpires(t *testing.T) {
	c := newClock(start)
	source := openDB(t)
	mustStore(t, source, series{metric("up"), []sample{{start.UnixMilli(), 5}}})
	require.NoError(t, source.Cut(t.Context(), acme))
	blocks, err := BlocksIn(source.Path(acme))
	require.NoError(t, err)
	closeDB(t, source)
	db := openDB(t, withClock(c, 2*time.Hour))
	require.NoError(t, db.AddBlock(acme, func(dir string) (promtsdb.BlockMeta, error) {
		return blocks[0].BlockMeta, os.CopyFS(dir, os.DirFS(blocks[0].Dir))
	}))
	tenant, err := db.find(acme)
	require.NoError(t, err)
	require.NoError(t, tenant.retain())
	require.Len(t, tenant.archive.fetched.load().times, 1)

	c.advance(5 * time.Hour)
	require.NoError(t, tenant.retain())
	require.Empty(t, tenant.archive.fetched.load().times)
}

func TestABlockEntersTheManifestOnlyAfterItsFsync(t *testing.T) {
	source := openDB(t)
	mustStore(t, source, series{metric("up"), []sample{{start.UnixMilli(), 5}}})
	require.NoError(t, source.Cut(t.Context(), acme))
	blocks, err := BlocksIn(source.Path(acme))
	require.NoError(t, err)
	for failure, listed := range map[error]int{os.ErrInvalid: 0, nil: 1} {
		db := openDB(t, func(c *Config) { c.syncArchive = func(string) error { return failure } })
		require.ErrorIs(t, db.AddBlock(acme, func(dir string) (promtsdb.BlockMeta, error) {
			return blocks[0].BlockMeta, os.CopyFS(dir, os.DirFS(blocks[0].Dir))
		}), failure)
		require.Len(t, db.all()[0].files.Blocks, listed)
	}
}
