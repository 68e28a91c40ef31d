package adopted

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// add adds the samples of a block to the leaver's tenant.
func add(s *Stores, b blockdir.Block) error {
	return s.AddBlock(leaver, acme, func(dir string) (promtsdb.BlockMeta, error) {
		err := os.CopyFS(dir, os.DirFS(b.Dir))
		return b.BlockMeta, errors.Join(err, os.Remove(filepath.Join(dir, "meta.json")))
	})
}

// A lost store is filled from the newest time on. After a crash its seal and its blocks agree.
func TestALostStoreIsFilledStepByStep(t *testing.T) {
	dir, blocks := t.TempDir(), writeBlocks(t)
	s := openAt(t, dir, 0)
	require.ErrorIs(t, add(s, blocks[0]), tsdb.ErrNotReady, "nobody has asked for the store")
	const end = 1 << 60
	border := start.Add(time.Hour).UnixMilli()
	_, err := s.Seal(leaver, Seal{Custody: 5, Fetching: []tsdb.Interval{{Maxt: end}}})
	require.NoError(t, err)
	require.EqualValues(t, end, s.Sealed(leaver).LacksBefore())

	require.NoError(t, add(s, blocks[2]))
	require.Len(t, held(t, s)["b"], 1, "it is read at once")
	other := tsdb.Key{Tenant: "other", Incarnation: 8}
	require.NoError(t, s.Fetched(leaver, tsdb.Interval{Mint: border, Maxt: end}, map[tsdb.Key]tsdb.Interval{other: {Mint: border, Maxt: end}}))
	require.Equal(t, []tsdb.Interval{{Maxt: border - 1}}, s.Status(leaver, acme).Gaps)
	require.Equal(t, []tsdb.Interval{{Maxt: end}}, s.Status(leaver, other).Gaps)
	require.NoError(t, add(s, blocks[0]))
	require.Len(t, held(t, s)["b"], 2)
	closeStores(t, s)

	s = openAt(t, dir, 0)
	require.Len(t, held(t, s)["b"], 1, "the time of the other block is still a gap")
	require.Equal(t, []tsdb.Interval{{Maxt: border - 1}}, s.Status(leaver, acme).Gaps)
	require.NoError(t, add(s, blocks[0]))
	require.NoError(t, add(s, blocks[1]))
	// Blocks that expire meanwhile take no others with them.
	require.NoError(t, s.Expire(func(key tsdb.Key) (time.Duration, bool) { return 0, key == other }))
	require.NoError(t, s.Fetched(leaver, tsdb.Interval{Maxt: border}, nil))
	closeStores(t, s)

	s = openAt(t, dir, 0)
	require.Equal(t, contents(), held(t, s))
	require.Empty(t, s.Status(leaver, acme).Gaps)
	require.Zero(t, s.Sealed(leaver).LacksBefore())
	require.NoError(t, s.Drop(leaver, nil))
	require.ErrorIs(t, add(s, blocks[0]), tsdb.ErrNotReady)
	require.ErrorIs(t, s.Fetched(leaver, tsdb.Interval{Maxt: border}, nil), tsdb.ErrNotReady)
}
