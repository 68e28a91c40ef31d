package custody

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// newCopies is a cluster that n3 has left. n2 has all of its blocks, and n4 a spare copy
// without the older ones.
func newCopies(t *testing.T) (b *testCluster, want map[int64]float64) {
	b = newTestCluster(t)
	b.Join("n4")
	b.start("n4")
	want = b.write()
	b.remove()
	b.leaver.step(t.Context())
	require.True(t, b.emptied(), b.progress())
	b.Apply(&clusterpb.RemoveMember{Name: "n3"}, &clusterpb.SetCustodians{Store: 3, Were: []uint32{2}, Custodians: []uint32{2, 4}})
	b.sealSpare(base.Add(24 * time.Hour).UnixMilli())
	return b, want
}

// sealSpare lets n4 answer for n3's store, without what is older than a time.
func (b *testCluster) sealSpare(lacksBefore int64) {
	b.t.Helper()
	since, _ := b.State().Custody(3, 4)
	tenant := adopted.SealedTenant{Tenant: b.key.Tenant, Incarnation: b.key.Incarnation}
	if lacksBefore > 0 {
		tenant.Gaps = []tsdb.Interval{{Maxt: lacksBefore}}
	}
	missing, err := b.nodes["n4"].adopted.Seal(b.nodes["n3"].ID, adopted.Seal{Custody: since, Tenants: []adopted.SealedTenant{tenant}})
	require.NoError(b.t, err)
	require.Empty(b.t, missing)
}

// evacuator is that of another node than n3.
func (b *testCluster) evacuator(node string) *Evacuator {
	cfg, n := b.cfg, b.nodes[node]
	cfg.Node, cfg.Store, cfg.Data, cfg.Adopted = node, n.ID, n.DB, n.adopted
	for _, to := range b.nodes {
		to.taker.cfg.Caller = func(context.Context) (string, bool) { return node, true }
	}
	return NewEvacuator(cfg)
}

// TestASpareDoesNotReplaceTheWhole removes both custodians of a store at the same time.
func TestASpareDoesNotReplaceTheWhole(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, want := newCopies(t)
		b.Apply(&clusterpb.BeginRemoval{Name: "n2"}, &clusterpb.BeginRemoval{Name: "n4"})
		b.evacuator("n4").step(t.Context())
		b.evacuator("n2").step(t.Context())
		require.NotZero(t, b.State().Store(2).GetEmptied())
		require.Equal(t, want, b.kept("n1"))
	})
}

// TestASpareDoesNotOverwriteTheWhole removes both custodians of a store at the same time. Both
// give what they have to n1, and the spare copy is complete there last.
func TestASpareDoesNotOverwriteTheWhole(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, want := newCopies(t)
		b.Apply(&clusterpb.BeginRemoval{Name: "n2"}, &clusterpb.BeginRemoval{Name: "n4"})
		dial := b.cfg.Dial
		b.cfg.Dial = func(ctx context.Context, node string) (*grpc.ClientConn, error) {
			if _, named := b.State().Custody(3, 1); named {
				b.cfg.Dial = dial
				b.evacuator("n2").step(ctx)
				require.Equal(t, want, b.kept("n1"))
				b.evacuator("n4") // it calls from now on
			}
			return dial(ctx, node)
		}
		b.evacuator("n4").step(t.Context())
		require.NotZero(t, b.State().Store(4).GetEmptied())
		require.Equal(t, want, b.kept("n1"))
	})
}

// TestASpareThatLeavesKeepsASilentCustodian removes the spare copy while the node with all
// blocks is down, and the leader has not heard of it.
func TestASpareThatLeavesKeepsASilentCustodian(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newCopies(t)
		b.silent["n2"], b.unheard["n2"] = true, true
		b.Apply(&clusterpb.BeginRemoval{Name: "n4"})
		leaver := b.evacuator("n4")
		leaver.step(t.Context())
		b.now = b.now.Add(6 * time.Minute)
		leaver.step(t.Context())
		require.Contains(t, b.State().Store(3).GetCustodians(), uint32(2), "only n2 has all blocks")
	})
}

// TestACopyOnASilentNodeIsNotEnough removes a custodian while the other one is down.
func TestACopyOnASilentNodeIsNotEnough(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, want := newCopies(t)
		b.sealSpare(0)
		b.silent["n4"] = true
		b.Apply(&clusterpb.BeginRemoval{Name: "n2"})
		leaver := b.evacuator("n2")
		leaver.step(t.Context())
		require.Zero(t, b.State().Store(2).GetEmptied())
		b.now = b.now.Add(6 * time.Minute)
		leaver.step(t.Context())
		require.NotZero(t, b.State().Store(2).GetEmptied())
		require.Equal(t, want, b.kept("n1"))
	})
}

// TestACopyWithADamagedBlockIsNotTheWhole removes a custodian. The other one had all blocks, too, until one
// was damaged there.
func TestACopyWithADamagedBlockIsNotTheWhole(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, want := newCopies(t)
		leaver, kept, n4 := b.evacuator("n2"), b.State().Store(3), b.nodes["n4"].adopted
		since, _ := b.State().Custody(3, 4)
		leaver.memberVersion = b.State().Member("n2").GetVersion()
		_, parts := leaver.keptParts(b.State(), kept, 2)
		require.NoError(t, leaver.fill(t.Context(), kept, parts, health.Copy{Node: 4, Custody: since}))
		for _, block := range n4.Blocks(b.nodes["n3"].ID, b.key) {
			require.NoError(t, os.Truncate(filepath.Join(block.Dir, "index"), 0))
		}
		require.Empty(t, b.kept("n4"))
		require.NotEmpty(t, n4.Status(b.nodes["n3"].ID, b.key).Gaps)

		b.Apply(&clusterpb.BeginRemoval{Name: "n2"})
		leaver.step(t.Context())
		require.NotZero(t, b.State().Store(2).GetEmptied())
		require.Equal(t, want, b.kept("n1"), "custodians are %v", b.State().Store(3).GetCustodians())
	})
}
