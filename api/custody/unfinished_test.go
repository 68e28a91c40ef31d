package custody

import (
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// n3 has fetched a part of n4's lost store from n1, and then n1 is lost too. Nobody can fetch that again,
// so n3 must not give it up when it leaves.
func TestAnUnfinishedCopyIsNotGivenUpIfItIsTheLast(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t)
		b.Join("n4")
		b.Join("n5")
		b.Apply(&clusterpb.RaiseVersion{Version: uint32(state.Healing)},
			&clusterpb.PutRing{Name: "main", Tenants: []string{"*"}, ReplicationFactor: 2, Slots: 64})
		storeOf := func(name string) ring.Store { return state.StoreOf(b.State().Member(name).GetStore()) }
		lost, source, own := storeOf("n4"), storeOf("n1"), storeOf("n3")
		require.True(t, slices.ContainsFunc(slices.Collect(b.State().Ring("main").Table.Spans()), func(s ring.Span) bool {
			return s.Replicas.Has(lost) && s.Replicas.Has(source)
		}), "only n4 and n1 have some slot")
		want := b.write()
		b.Apply(&clusterpb.RemoveMember{Name: "n4", Force: true})
		b.closeEpochs()
		b.Apply(&clusterpb.SetCustodians{Store: uint32(lost), Custodians: []uint32{uint32(own)}})

		n3, id := b.nodes["n3"], adopted.StoreID(b.State().Store(lost).GetId())
		since, _ := b.State().Custody(lost, own)
		_, err := n3.adopted.Seal(id, adopted.Seal{Custody: since, Fetching: []tsdb.Interval{{Maxt: 1000}}})
		require.NoError(t, err)
		q, err := n3.DB.ChunkQuerier(b.key, math.MinInt64, math.MaxInt64) // in the place of n1's
		require.NoError(t, err)
		defer q.Close()
		in := diff.NewMinutes([]int64{diff.MinuteOf(slices.Max(slices.Collect(maps.Keys(want))))})
		missing := diff.NewMissing(storage.EmptyChunkSeriesSet(), diff.Series(t.Context(), q, in), in, prom.MergeChunks)
		require.NoError(t, n3.adopted.AddBlock(id, b.key, func(dir string) (promtsdb.BlockMeta, error) {
			meta, _, err := missing.WriteBlock(t.Context(), dir)
			return meta, err
		}))
		require.NotEmpty(t, n3.adopted.Blocks(id, b.key))

		b.Apply(&clusterpb.RemoveMember{Name: "n1", Force: true}, &clusterpb.BeginRemoval{Name: "n3"})
		require.ErrorContains(t, b.leaver.handOver(t.Context(), b.State().Store(lost), b.State().Store(own)), "cancel the removal")
		require.NotEmpty(t, b.State().Store(lost).GetCustodians(), "nobody keeps the last copy")
	})
}
