package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

func TestTargetsAreAddedToClosedEpochsAndSurviveASnapshot(t *testing.T) {
	h := newCluster(t, 2, 4)
	h.do(&clusterpb.RaiseVersion{Version: NewestVersion})
	first := func() (e ring.Epoch) {
		for e = range h.state.Ring(DefaultRing).Table.Past() {
			break
		}
		return e
	}
	assign := func(stores ...uint32) *clusterpb.AssignTargets {
		return &clusterpb.AssignTargets{Ring: h.state.Ring(DefaultRing).Spec.GetId(), Epochs: []*clusterpb.Assignment{{Slot: uint32(first().Slot), To: first().To, Stores: stores}}}
	}
	sum := h.state.Ring(DefaultRing).Table.Sum()
	h.do(assign(3, 4))
	assigned := h.rev
	h.do(assign(3))
	require.Equal(t, []ring.Target{{Store: 3, Revision: assigned}, {Store: 4, Revision: assigned}}, first().Targets)
	require.NotEqual(t, sum, h.state.Ring(DefaultRing).Table.Sum())

	h.do(&clusterpb.RemoveMember{Name: "n4", Force: true})
	h.do(assign(2))
	require.Equal(t, []ring.Target{{Store: 3, Revision: assigned}, {Store: 2, Revision: h.rev}}, first().Targets)

	table := h.state.Ring(DefaultRing).Table
	read, err := tableOf(columnsOf(table))
	require.NoError(t, err)
	require.Equal(t, table.Sum(), read.Sum())
}
