package repair

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// n2 has refetched all samples of a damaged block. Then n3 loses power, and both other replicas
// must count as complete.
func TestADamagedBlockThatWasReplacedHoldsUpNoGap(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60)
		}
		n2, n3 := b.nodes[1], b.nodes[2]
		require.NoError(t, n2.DB.Cut(t.Context(), b.key))
		blocks, err := tsdb.BlocksIn(n2.DB.Path(b.key))
		require.NoError(t, err)
		require.NotEmpty(t, blocks)
		for _, block := range blocks {
			require.NoError(t, os.Truncate(filepath.Join(block.Dir, "chunks", "000001"), 100))
			require.True(t, errors.Is(n2.DB.CheckBlock(t.Context(), b.key, block.ULID), blockdir.ErrDamaged))
		}
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		b.requireCopies(series, 60)

		require.NoError(t, n3.DB.Gaps().Declare(from, from.Add(time.Minute)))
		require.NoError(t, n3.healer.fillGaps(t.Context()))
		require.Empty(t, n3.DB.Gaps().All())
	})
}

// Power failures can also damage blocks. A damaged block of one tenant on n1 must not make n1 count
// as incomplete for other tenants.
func TestADamagedBlockOfOneTenantHoldsUpNoGapOfOthers(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, n2, from := b.nodes[0], b.nodes[1], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		acme, other := b.key, tsdb.Key{Tenant: "other", Incarnation: b.PutTenant("other")}
		for _, p := range b.nodes {
			p.DB.SetTenants([]tsdb.Settings{{Key: other}}, nil)
		}
		for i := range series {
			b.key = other
			b.write(i, from, 60)
			b.key = acme
			b.write(i, from, 60, "n2")
		}
		require.NoError(t, n1.DB.Cut(t.Context(), other))
		blocks, err := tsdb.BlocksIn(n1.DB.Path(other))
		require.NoError(t, err)
		for _, block := range blocks {
			require.NoError(t, os.Truncate(filepath.Join(block.Dir, "chunks", "000001"), 100))
			require.ErrorIs(t, n1.DB.CheckBlock(t.Context(), other, block.ULID), blockdir.ErrDamaged)
		}
		require.NotEmpty(t, n1.DB.Status(other).Gaps)
		require.Empty(t, n1.DB.Status(acme).Gaps)
		require.NoError(t, n2.DB.Gaps().Declare(from, from.Add(time.Minute)))
		for range 3 {
			for _, p := range b.nodes {
				require.NoError(t, p.healer.fillGaps(t.Context()))
				clear(p.healer.gapAttempts)
			}
		}
		b.requireCopies(series, 60)
		require.Empty(t, n2.DB.Status(acme).Gaps)
	})
}

// Neither meta.json nor the index of a damaged block is readable, so its time range is unknown. The
// cluster is a few hours old, and n2 fetches all samples that the other replicas have.
func TestADamagedBlockWithoutATimeIsReplaced(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2 := b.nodes[1]
		for i := range series {
			b.write(i, time.Now().Add(-10*time.Minute), 60)
		}
		require.NoError(t, n2.DB.Cut(t.Context(), b.key))
		blocks, err := tsdb.BlocksIn(n2.DB.Path(b.key))
		require.NoError(t, err)
		for _, block := range blocks {
			for _, name := range []string{"meta.json", "index"} {
				require.NoError(t, os.Truncate(filepath.Join(block.Dir, name), 0))
			}
			require.ErrorIs(t, n2.DB.CheckBlock(t.Context(), b.key, block.ULID), blockdir.ErrDamaged)
		}
		for range 40 { // each fillGaps call compares one day of the lost time range
			require.NoError(t, n2.healer.fillGaps(t.Context()))
		}
		b.requireCopies(series, 60)
		for _, g := range n2.DB.Status(b.key).Gaps {
			require.Less(t, g.Maxt, time.Now().Add(-24*time.Hour).UnixMilli(), "it lacks nothing of today")
		}
	})
}
