package adopted

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

type safeBlocks map[ulid.ULID]bool

func (safeBlocks) MustShip(StoreID, tsdb.Key) bool { return true }

func (s safeBlocks) MustKeep(_ StoreID, _ tsdb.Key, id ulid.ULID) bool { return !s[id] }

// rebuilt returns a Stores with three blocks that this node must upload.
func rebuilt(t *testing.T) (*Stores, []blockdir.Block, safeBlocks) {
	t.Helper()
	cfg, safe := config(t, t.TempDir()), safeBlocks{}
	cfg.Bucket = safe
	cfg.Now = func() time.Time { return start.Add(24 * time.Hour) }
	writeStore(t, cfg.Dir, &Seal{Custody: 5}, writeBlocks(t)...)
	s := opened(t, cfg)
	require.Equal(t, []Folder{{leaver, acme, s.Path(leaver, acme)}}, s.FoldersToShip())
	return s, s.Blocks(leaver, acme), safe
}

func TestABlockStaysUntilItIsUploaded(t *testing.T) {
	s, blocks, safe := rebuilt(t)
	safe[blocks[0].ULID] = true
	isSafe := func(id ulid.ULID) bool { return safe[id] }
	require.True(t, s.Uploaded(leaver, acme, blocks[0].MinTime, blocks[0].MaxTime, isSafe))
	require.False(t, s.Uploaded(leaver, acme, blocks[0].MinTime, blocks[2].MinTime, isSafe))
	require.NoError(t, s.Expire(func(tsdb.Key) (time.Duration, bool) { return time.Hour, false }))
	require.NoError(t, s.Drop(leaver))
	require.Equal(t, blocks[1:], s.Blocks(leaver, acme))

	safe[blocks[1].ULID], safe[blocks[2].ULID] = true, true
	require.NoError(t, s.Drop(leaver))
	require.Empty(t, s.StoreIDs())
}

func TestADeletedTenantWaitsForNoUpload(t *testing.T) {
	s, _, _ := rebuilt(t)
	require.NoError(t, s.Expire(func(tsdb.Key) (time.Duration, bool) { return 0, true }))
	require.Empty(t, s.Blocks(leaver, acme))
}

func TestADamagedBlockIsFoundBeforeItsUpload(t *testing.T) {
	s, blocks, _ := rebuilt(t)
	folder := s.FoldersToShip()[0]
	require.NoError(t, s.CheckBlock(t.Context(), folder, blocks[0].ULID))
	require.NoError(t, os.Truncate(filepath.Join(blocks[0].Dir, "chunks", "000001"), 10))
	require.ErrorIs(t, s.CheckBlock(t.Context(), folder, blocks[0].ULID), blockdir.ErrDamaged)
	require.Len(t, s.DamagedBlocks(), 1)
	require.NoError(t, s.Expire(func(tsdb.Key) (time.Duration, bool) { return time.Hour, false }))
	require.Empty(t, s.DamagedBlocks(), "it will never be uploaded, so it expires")
}
