package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The changes that a recovery loses may have turned the setting off.
func TestFsyncMustBeConfirmedAgainAfterARecovery(t *testing.T) {
	h := newCluster(t, 1, 2)
	put := &clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Durability: new(DurabilityFsync)}}
	h.do(&clusterpb.RaiseVersion{Version: 6})
	h.do(put)
	survives := func(synced int64) bool { return SurvivesPowerCut(h.state, h.state.Tenant("a"), synced) }
	require.True(t, survives(0))

	known, before := h.rev, h.now
	h.do(&clusterpb.RecoverCluster{Node: "n1", Known: known})
	h.do(&clusterpb.ConfirmFsync{Through: known})
	require.False(t, survives(h.now+hour))
	h.do(&clusterpb.ConfirmFsync{Through: h.rev})
	require.True(t, survives(h.now+hour))
	require.False(t, survives(before))
}
