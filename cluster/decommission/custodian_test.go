package decommission

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// written has the values of testCluster.write, by the offset of their time from base.
var written = map[int64]float64{0: 0, 1000: 1, -60_000: 2, 5_400_000: 3}

// samples returns a node's values of the tenant in the form of written.
func (b *testCluster) samples(p *testNode) map[int64]float64 {
	b.t.Helper()
	q, err := p.DB.ChunkQuerier(b.key, 0, 1<<60)
	require.NoError(b.t, err)
	defer q.Close()
	values := map[int64]float64{}
	set := q.Select(b.t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	for set.Next() {
		for chunks := set.At().Iterator(nil); chunks.Next(); {
			for it := chunks.At().Chunk.Iterator(nil); it.Next() != chunkenc.ValNone; {
				at, value := it.At()
				values[at-base.UnixMilli()] = value
			}
		}
	}
	require.NoError(b.t, set.Err())
	return values
}

// keptStatus returns the status that a node reports for the only store that it keeps.
func (b *testCluster) keptStatus(p *testNode) tsdb.Status {
	b.t.Helper()
	kept := p.custodian.Kept(b.key)
	require.Len(b.t, kept, 1)
	b.samples(p) // a read opens the tenant
	return kept[0].Status(p.DB.Status(b.key))
}

// migrate runs both rounds in which a node ends a custody and removes its files.
func (b *testCluster) migrate(p *testNode) {
	b.t.Helper()
	for range 2 {
		require.NoError(b.t, p.custodian.Migrate(b.t.Context()))
	}
}

func (b *testCluster) requireMigrated(p *testNode) {
	b.t.Helper()
	require.Empty(b.t, b.State().StoresKeptBy(p.Store))
	left, err := os.ReadDir(p.dir + "/adopted")
	require.NoError(b.t, err)
	require.Empty(b.t, left)
}

func TestAKeptStoreRespondsOnceItsBlocksAreAdded(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2 := b.nodes["n2"]
		dirs := b.handOver(b.nodes["n3"], n2)
		require.False(t, b.keptStatus(n2).Replayed)
		require.Empty(t, n2.custodian.KeptStores())
		b.migrate(n2)
		require.NotEmpty(t, b.State().StoresKeptBy(n2.Store), "an unread seal is not a missing one")
		for range 2 {
			require.NoError(t, n2.custodian.Open(t.Context()))
			require.Equal(t, tsdb.Status{Replayed: true}, b.keptStatus(n2))
			require.Equal(t, written, b.samples(n2))
			blocks, err := tsdb.BlocksIn(n2.DB.Path(b.key))
			require.NoError(t, err)
			require.Len(t, blocks, len(dirs), "a second start adds nothing")
		}
		b.migrate(n2)
		b.requireMigrated(n2)
		require.Equal(t, written, b.samples(n2))
	})
}

// The previous release reads the blocks from adopted/ after a rollback, so their deleted series are not erased yet.
func TestAdoptedBlocksStayUntilNoRollbackIsPossible(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		control := statetest.NewAt(t, state.ServedVersion, func() time.Time { return base }, nil)
		b := startTestCluster(t, control, t.TempDir())
		n1, n2 := b.nodes["n1"], b.nodes["n2"]
		dirs := b.handOver(n1, n2) // n1 has all slots, so the custody does not end
		require.NoError(t, n2.custodian.Open(t.Context()))
		b.migrate(n2)
		for _, dir := range dirs {
			_, err := blockdir.Check(t.Context(), dir, blockdir.IDOf(dir))
			require.NoError(t, err)
		}
		require.ErrorIs(t, n2.custodian.Erased(b.key), waitAdopted)
		require.NoError(t, n2.custodian.Erased(b.AddTenant("other")))

		b.Apply(&clusterpb.RaiseVersion{Version: state.NewestVersion})
		b.migrate(n2)
		require.NoDirExists(t, dirs[0])
		require.NoError(t, n2.custodian.Erased(b.key))
		require.NoError(t, n2.custodian.Open(t.Context()))
		require.Equal(t, tsdb.Status{Replayed: true}, b.keptStatus(n2))
		require.Equal(t, written, b.samples(n2))
	})
}

func TestADamagedAdoptedBlockIsAGapUntilItIsRestored(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2 := b.nodes["n2"]
		dir := b.handOver(b.nodes["n1"], n2)[0]
		backup := filepath.Join(t.TempDir(), "block")
		require.NoError(t, os.CopyFS(backup, os.DirFS(dir)))
		chunks := filepath.Join(dir, blockdir.ChunksName, "000001")
		content, err := os.ReadFile(chunks)
		require.NoError(t, err)
		content[12] ^= 1
		require.NoError(t, os.WriteFile(chunks, content, 0o600))

		require.NoError(t, n2.custodian.Open(t.Context()))
		b.migrate(n2)
		require.Len(t, b.keptStatus(n2).Gaps, 1)
		require.NotEmpty(t, n2.custodian.KeptStores()[0].GetGaps())
		require.Empty(t, n2.DB.Status(b.key).Gaps, "the node's own samples are whole")
		require.DirExists(t, dir+blockdir.DamagedSuffix)
		require.ErrorIs(t, n2.custodian.Erased(b.key), waitAdopted)

		require.NoError(t, os.Rename(backup, dir))
		b.migrate(n2)
		require.Empty(t, b.keptStatus(n2).Gaps)
		require.Equal(t, written, b.samples(n2))
	})
}

// fullDisk refuses new blocks.
type fullDisk struct{ Data }

func (fullDisk) AddBlock(tsdb.Key, func(string) (promtsdb.BlockMeta, error)) error {
	return oslimit.ErrDiskFull
}

func TestBlocksThatCannotBeAddedStayAndCountAsUnavailable(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2 := b.nodes["n2"]
		dirs := b.handOver(b.nodes["n3"], n2)
		n2.custodian.cfg.Data = fullDisk{n2.DB}
		require.NoError(t, n2.custodian.Open(t.Context()))
		require.False(t, b.keptStatus(n2).Replayed)
		for range 2 {
			require.ErrorIs(t, n2.custodian.Migrate(t.Context()), oslimit.ErrDiskFull)
		}
		require.NotEmpty(t, b.State().StoresKeptBy(n2.Store))
		require.DirExists(t, dirs[0])
		n2.custodian.cfg.Data = n2.DB
		b.migrate(n2)
		b.requireMigrated(n2)
		require.Equal(t, written, b.samples(n2))
	})
}

func TestOnlyALaterLossOfTheCustodianCountsForTheKeptStore(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2 := b.nodes["n2"]
		b.handOver(b.nodes["n1"], n2)
		require.NoError(t, n2.DB.Gaps().Declare(time.Now(), time.Now()))
		require.NoError(t, n2.custodian.Open(t.Context()))
		require.Empty(t, b.keptStatus(n2).Gaps)
		b.migrate(n2)
		require.NoError(t, n2.DB.Gaps().Declare(base, base))
		require.NoError(t, n2.custodian.Open(t.Context()))
		require.NotEmpty(t, b.keptStatus(n2).Gaps)
	})
}

func TestAnUnfinishedRebuildKeepsItsGapsForAllTenants(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2, n3, lacked := b.nodes["n2"], b.nodes["n3"], []tsdb.Gap{{Maxt: base.UnixMilli()}}
		apitest.Adopted{Store: n3.ID[:], Custody: b.assignCustody(n3, n2), Key: b.AddTenant("other"), Fetching: lacked}.Write(t, n2.dir+"/adopted")
		require.NoError(t, n2.custodian.Open(t.Context()))
		require.Equal(t, lacked, b.keptStatus(n2).Gaps)
	})
}

func TestACancelledRemovalEndsTheCustody(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2 := b.nodes["n2"]
		dirs := b.handOver(b.nodes["n3"], n2)
		require.NoError(t, n2.custodian.Open(t.Context()))
		b.Apply(&clusterpb.BeginRemoval{Name: "n3", Cancel: true})
		require.Empty(t, n2.custodian.Kept(b.key))
		n2.custodian.cfg.Current = func() bool { return false }
		b.migrate(n2)
		require.DirExists(t, dirs[0], "an unconfirmed state may predate the custody")
		n2.custodian.cfg.Current = func() bool { return true }
		b.migrate(n2)
		b.requireMigrated(n2)
	})
}

// An upgrade interrupted a leaving node before it had sent the seal. The removal continues without the receiving node.
func TestAnUnfinishedTransferIsGivenUp(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2 := b.nodes["n2"]
		dir := b.handOver(b.nodes["n3"], n2)[0]
		require.NoError(t, os.Remove(filepath.Join(dir, "..", "..", "seal.json")))
		require.NoError(t, n2.custodian.Open(t.Context()))
		require.Empty(t, n2.custodian.Kept(b.key))
		b.migrate(n2)
		b.requireMigrated(n2)
		b.leaver.step(t.Context())
		require.True(t, b.emptied(), b.progress())
	})
}

func TestAnUnreadableSealIsNotGivenUp(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2 := b.nodes["n2"]
		dir := b.handOver(b.nodes["n3"], n2)[0]
		require.NoError(t, os.Truncate(filepath.Join(dir, "..", "..", "seal.json"), 10))
		require.ErrorContains(t, n2.custodian.Open(t.Context()), "seal.json")
		b.migrate(n2)
		require.NotEmpty(t, b.State().StoresKeptBy(n2.Store))
		require.DirExists(t, dir)
	})
}

func TestTheAdoptedBlocksOfADeletedTenantAreRemoved(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2 := b.nodes["n2"]
		dir := b.handOver(b.nodes["n1"], n2)[0]
		b.Apply(&clusterpb.DeleteTenant{Id: "acme", Now: true})
		b.AddTenant("other")
		require.NoError(t, n2.custodian.Open(t.Context()))
		require.NoError(t, n2.custodian.Migrate(t.Context()))
		require.NoDirExists(t, filepath.Dir(dir))
	})
}
