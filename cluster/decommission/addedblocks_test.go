package decommission

import (
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// beforeVersion11 runs a test in a cluster that can be rolled back. n2 has added the blocks of n1, which has all slots.
func beforeVersion11(t *testing.T, f func(t *testing.T, b *testCluster)) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := startTestCluster(t, statetest.NewAt(t, state.ServedVersion, func() time.Time { return base }, nil), t.TempDir())
		b.handOver(b.nodes["n1"], b.nodes["n2"])
		require.NoError(t, b.nodes["n2"].custodian.Open(t.Context()))
		require.Equal(t, written, b.samples(b.nodes["n2"]))
		f(t, b)
	})
}

// loseArchive restarts a node without the tenant's archived blocks. Its custodian is not open yet.
func (b *testCluster) loseArchive(p *testNode) *testNode {
	b.t.Helper()
	require.NoError(b.t, p.DB.Close())
	require.NoError(b.t, os.RemoveAll(filepath.Join(p.DB.Path(b.key), tsdb.ArchiveName)))
	p = b.start(p.Name, p.dir)
	require.NotEmpty(b.t, p.DB.Gaps().Of(b.key))
	return p
}

// Release 0.9.0 clears a custodian's gap once it has repaired the custodian's own slots.
func TestAKeptStoreIsNotReportedCompleteAfterALossDuringARollback(t *testing.T) {
	beforeVersion11(t, func(t *testing.T, b *testCluster) {
		n2 := b.loseArchive(b.nodes["n2"])
		require.NoError(t, n2.DB.Gaps().Fill(tsdb.Gap{Maxt: math.MaxInt64 - 1}, nil, n2.DB.Gaps().Added()))

		require.NoError(t, n2.custodian.Open(t.Context()))
		b.migrate(n2)
		if status := b.keptStatus(n2); status.Replayed && len(status.Gaps) == 0 {
			require.Equal(t, written, b.samples(n2), "the kept store is reported as complete")
		}
	})
}

func TestAnAdoptedBlockIsNotRemovedAfterTheTenantHasLostItsCopy(t *testing.T) {
	beforeVersion11(t, func(t *testing.T, b *testCluster) {
		n2 := b.loseArchive(b.nodes["n2"])
		require.NoError(t, n2.custodian.Open(t.Context()))
		b.Apply(&clusterpb.RaiseVersion{Version: state.NewestVersion})
		b.migrate(n2)
		if n2.custodian.Erased(b.key) == nil {
			require.Equal(t, written, b.samples(n2), "adopted/ no longer has the blocks")
		}
	})
}

// Release 0.9.0 removes a deleted tenant from the seal, and then its blocks. It was killed between these steps.
func TestTheAdoptedBlocksOfADeletedTenantAreRemovedIfTheSealOmitsThem(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n1, n2 := b.nodes["n1"], b.nodes["n2"]
		dir := b.handOver(n1, n2)[0]
		b.Apply(&clusterpb.DeleteTenant{Id: "acme"})
		b.AddTenant("other")
		since, _ := b.State().Custody(n1.Store, n2.Store)
		require.NoError(t, durable.WriteJSON(filepath.Join(dir, "..", "..", "seal.json"), map[string]any{"custody": since}))
		require.NoError(t, n2.custodian.Open(t.Context()))
		b.migrate(n2)
		require.NoDirExists(t, dir)
	})
}

// Release 0.9.0 was killed while it removed a block, and would have finished the removal at its next start.
func TestAnInterruptedRemovalOfAnAdoptedBlockDoesNotBlockErasures(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n2 := b.nodes["n2"]
		dir := b.handOver(b.nodes["n1"], n2)[0]
		require.NoError(t, os.CopyFS(filepath.Join(filepath.Dir(dir), "01ARZ3NDEKTSV4RRFFQ69G5FAV"+durable.RemovedSuffix), os.DirFS(dir)))
		require.NoError(t, n2.custodian.Open(t.Context()))
		b.migrate(n2)
		require.NoError(t, n2.custodian.Erased(b.key))
	})
}
