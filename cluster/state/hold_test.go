package state

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestAHeldClusterTakesOnlyTheCommandsThatEndItsHold(t *testing.T) {
	require.False(t, EmptyState().IsHeld(), "a node without a cluster")
	h := newCluster(t, 1, 2)
	h.do(&clusterpb.RaiseVersion{Version: ServedVersion - 1})
	ordinary := []proto.Message{&clusterpb.PutTenant{Id: "a"}, &clusterpb.AddMember{}, &clusterpb.BeginRemoval{Name: "n2"}, &clusterpb.RemoveMember{Name: "n2"}}
	for _, change := range ordinary {
		require.Contains(t, CheckFeatures(h.state, command(change)).GetMessage(), "start this release on all members")
	}
	for _, change := range []proto.Message{
		&clusterpb.RaiseVersion{Version: ServedVersion}, &clusterpb.UpdateMember{Name: "n2"}, &clusterpb.RemoveMember{Name: "n2", Force: true}, &clusterpb.PutRing{},
	} {
		require.Nil(t, CheckFeatures(h.state, command(change)))
	}
	h.do(&clusterpb.RaiseVersion{Version: ServedVersion})
	require.Empty(t, h.state.HoldReason())
	for _, change := range ordinary {
		require.Nil(t, CheckFeatures(h.state, command(change)))
	}
}
