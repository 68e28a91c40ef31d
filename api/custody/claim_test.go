package custody

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// n3 is gone for good. n2 has more room than n1 and keeps its store, as soon as no write can reach that.
func TestTheBestNodeClaimsALostStore(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t)
		b.Apply(&clusterpb.RaiseVersion{Version: uint32(state.Healing)},
			&clusterpb.PutRing{Name: "main", Tenants: []string{"*"}, ReplicationFactor: 3, Slots: 4})
		lost := b.State().Member("n3").GetStore()
		b.Apply(&clusterpb.RemoveMember{Name: "n3", Force: true})
		nodes := map[string]*Evacuator{}
		for _, name := range []string{"n1", "n2"} {
			cfg := b.cfg
			cfg.Node, cfg.Store, cfg.Data, cfg.Adopted = name, b.nodes[name].ID, b.nodes[name].DB, b.nodes[name].adopted
			nodes[name] = NewEvacuator(cfg)
		}
		custodians := func() []uint32 {
			b.now = b.now.Add(reviewInterval)
			for _, l := range nodes {
				l.step(t.Context())
			}
			return b.State().Store(state.StoreOf(lost)).GetCustodians()
		}
		require.Empty(t, custodians(), "others may still write to it")

		b.closeEpochs()
		b.silent["n2"] = true
		require.Empty(t, custodians(), "n1 does not know whether n2 is back in a moment")
		b.silent["n2"] = false
		require.Equal(t, []uint32{b.State().Member("n2").GetStore()}, custodians())
	})
}

// Slots go to a new disk step by step. A rebuild that ended before would leave out what is written until then.
func TestALostStoreIsClaimedWhenSlotsHaveAllReplicasAgain(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t)
		b.Apply(&clusterpb.RaiseVersion{Version: uint32(state.Healing)},
			&clusterpb.PutRing{Name: "main", Tenants: []string{"*"}, ReplicationFactor: 3, Slots: 4})
		lost := state.StoreOf(b.State().Member("n3").GetStore())
		b.Apply(&clusterpb.RemoveMember{Name: "n3", Force: true})
		b.closeEpochs()
		b.Join("n4")
		n4 := b.start("n4")
		cfg := b.cfg
		cfg.Node, cfg.Store, cfg.Data, cfg.Adopted = "n4", n4.ID, n4.DB, n4.adopted
		evacuator, own := NewEvacuator(cfg), b.State().Member("n4").GetStore()
		for _, r := range b.State().Rings() {
			steps := state.NextMoveSteps(b.State(), r, state.PlanSlots(r, b.State().Eligible(r)), map[ring.Store]bool{state.StoreOf(own): true})
			for _, step := range steps {
				require.NoError(t, evacuator.claimLost(t.Context(), b.State(), b.State().Store(state.StoreOf(own))))
				require.Empty(t, b.State().Store(lost).GetCustodians())
				b.Apply(state.MoveCommand(r, []ring.Step{step}).GetMoveSlots())
			}
		}
		require.NoError(t, evacuator.claimLost(t.Context(), b.State(), b.State().Store(state.StoreOf(own))))
		require.Equal(t, []uint32{own}, b.State().Store(lost).GetCustodians())
	})
}

func (b *testCluster) closeEpochs() {
	r := b.State().Ring("main")
	closing := &clusterpb.CloseEpochs{Ring: r.Spec.GetId()}
	for _, e := range r.Table.Open() {
		closing.Epochs = append(closing.Epochs, &clusterpb.EpochKey{Slot: uint32(e.Slot), To: e.To})
	}
	b.Apply(closing)
}

// A node that has not fetched all of a lost store gives it up when it leaves: another one fetches it.
func TestAnUnfinishedCopyKeepsNobodyFromLeaving(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t)
		b.Join("n4")
		b.Apply(&clusterpb.RaiseVersion{Version: uint32(state.Healing)},
			&clusterpb.PutRing{Name: "main", Tenants: []string{"*"}, ReplicationFactor: 3, Slots: 4})
		lost := b.State().Member("n4").GetStore()
		b.Apply(&clusterpb.RemoveMember{Name: "n4", Force: true})
		b.closeEpochs()
		own := b.State().Member("n3").GetStore()
		b.Apply(&clusterpb.SetCustodians{Store: lost, Custodians: []uint32{own}})
		for _, begun := range []bool{false, true} {
			if begun {
				since, _ := b.State().Custody(state.StoreOf(lost), state.StoreOf(own))
				_, err := b.nodes["n3"].adopted.Seal(adopted.StoreID(b.State().Store(state.StoreOf(lost)).GetId()),
					adopted.Seal{Custody: since, Fetching: []tsdb.Interval{{Maxt: 1 << 50}}})
				require.NoError(t, err)
			}
			st := b.State()
			require.NoError(t, b.leaver.handOver(t.Context(), st.Store(state.StoreOf(lost)), st.Store(state.StoreOf(own))))
			require.Empty(t, b.State().Store(state.StoreOf(lost)).GetCustodians())
			b.Apply(&clusterpb.SetCustodians{Store: lost, Custodians: []uint32{own}})
		}
	})
}
