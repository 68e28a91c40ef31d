package repair

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// One ring has replication factor 1, so samples lost on it cannot be repaired. That must not keep
// the tenants of the other ring marked as incomplete.
func TestARingWithoutCopiesHoldsUpNoGapOfOthers(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) { gapStaysOnRingOf(t, 1) })
}

// With replication factor 2, one replica is a quorum, so the other replica cannot prove that no
// samples were lost.
func TestAGapStaysDeclaredWithTwoCopies(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) { gapStaysOnRingOf(t, 2) })
}

func gapStaysOnRingOf(t *testing.T, copies uint32) {
	t.Helper()
	b := newTestCluster(t, 3)
	b.Apply(&clusterpb.PutRing{Name: "few", Tenants: []string{"dev"}, ReplicationFactor: copies, Slots: 16})
	dev := tsdb.Key{Tenant: "dev", Incarnation: b.PutTenant("dev")}
	for _, p := range b.nodes {
		p.DB.SetTenants([]tsdb.Settings{{Key: dev}}, nil)
	}
	n2, from := b.nodes[1], time.Now().Add(-10*time.Minute)
	for i := range series {
		b.write(i, from, 60, "n2")
	}
	require.NoError(t, n2.DB.Gaps().Declare(from, from.Add(time.Minute)))
	require.NoError(t, n2.healer.fillGaps(t.Context()))
	b.requireCopies(series, 60)
	require.Empty(t, n2.DB.Status(b.key).Gaps)
	require.Len(t, n2.DB.Status(dev).Gaps, 1)
}

// With replication factor 1 or 2, a single store may acknowledge a sample. If that store loses the
// sample for any reason other than a power failure, comparing with the other replica cannot prove that
// nothing is missing. Queries must then keep failing instead of returning a warning.
func TestTheLossOfAnOnlyCopyIsNoPowerCut(t *testing.T) {
	from := testkit.Epoch.Add(-10 * time.Minute).Truncate(time.Minute)
	losses := map[string]func(t *testing.T, db *tsdb.DB, key tsdb.Key){
		"a damaged block": func(t *testing.T, db *tsdb.DB, key tsdb.Key) {
			require.NoError(t, db.Cut(t.Context(), key))
			blocks, err := tsdb.BlocksIn(db.Path(key))
			require.NoError(t, err)
			for _, block := range blocks {
				require.NoError(t, os.Truncate(filepath.Join(block.Dir, "chunks", "000001"), 10))
				require.ErrorIs(t, db.CheckBlock(t.Context(), key, block.ULID), blockdir.ErrDamaged)
			}
		},
		"a directory that went back in time": func(t *testing.T, db *tsdb.DB, _ tsdb.Key) {
			require.NoError(t, db.Gaps().Declare(from, time.Now()))
		},
	}
	for name, lose := range losses {
		for _, copies := range []uint32{1, 2} {
			for _, afterPowerCut := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, %d copies, power cut %t", name, copies, afterPowerCut), func(t *testing.T) {
					testkit.Long(t)
					testkit.Bubble(t, func(t *testing.T) {
						b := newTestCluster(t, 3)
						b.Apply(&clusterpb.PutRing{Name: "few", Tenants: []string{"dev"}, ReplicationFactor: copies, Slots: 16})
						b.key = b.AddTenant("dev")
						b.nodes = nil
						if afterPowerCut {
							b.gaps = []tsdb.Gap{{Mint: from.Add(-time.Hour).UnixMilli(), Maxt: time.Now().UnixMilli(), PowerCut: true}}
						}
						for _, name := range []string{"n1", "n2", "n3"} {
							b.start(name)
						}
						for i := range series {
							b.write(i, from, 60, "n1", "n3")
						}
						n2 := b.nodes[1]
						lose(t, n2.DB, b.key)
						for range 3 {
							for _, p := range b.nodes {
								require.NoError(t, p.healer.fillGaps(t.Context()))
								clear(p.healer.gapAttempts)
							}
						}
						gaps := n2.DB.Status(b.key).Gaps
						require.True(t, slices.ContainsFunc(gaps, func(g tsdb.Gap) bool {
							return !g.PowerCut && !g.Fetched && g.Mint <= from.UnixMilli() && from.UnixMilli() <= g.Maxt
						}), "%+v", gaps)
					})
				})
			}
		}
	}
}

// The damaged block is refetched from the other replicas, but they lost samples in a power failure.
func TestAReplacedBlockKeepsTheWarningOfAPowerCut(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, now := newTestCluster(t, 3), time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		b.nodes = nil
		b.start("n1")
		b.gaps = []tsdb.Gap{{Mint: now.UnixMilli(), Maxt: now.Add(time.Minute).UnixMilli(), PowerCut: true}}
		b.start("n2")
		b.start("n3")
		for i := range series {
			b.write(i, now, 60)
		}
		n1 := b.nodes[0]
		require.NoError(t, n1.DB.Cut(t.Context(), b.key))
		blocks, err := tsdb.BlocksIn(n1.DB.Path(b.key))
		require.NoError(t, err)
		for _, block := range blocks {
			require.NoError(t, os.Truncate(filepath.Join(block.Dir, "chunks", "000001"), 10))
			require.ErrorIs(t, n1.DB.CheckBlock(t.Context(), b.key, block.ULID), blockdir.ErrDamaged)
		}
		require.NoError(t, n1.healer.fillGaps(t.Context()))
		gaps := n1.DB.Status(b.key).Gaps
		require.NotEmpty(t, gaps)
		require.True(t, gaps[0].Fetched, "%+v", gaps)
	})
}
