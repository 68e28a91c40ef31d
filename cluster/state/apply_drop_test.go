package state

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func (h *history) dropOf(id string, drops *clusterpb.Drops) *clusterpb.DropBlocks {
	return &clusterpb.DropBlocks{Tenants: []*clusterpb.TenantDrops{{Tenant: id, Incarnation: h.state.TenantWithData(id).GetIncarnation(), Drops: drops}}}
}

func TestDropsOnlyGrowAndSurviveEveryChangeOfTheTenant(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.PutTenant{Id: "a"})
	want := &clusterpb.Drops{BeforeMs: h.now - hour, DiscardedBeforeMs: h.now - Day, EarlyMs: h.now}
	h.do(&clusterpb.RaiseVersion{Version: 6})
	require.True(t, h.state.FreesDisk(command(h.dropOf("a", want))), "a leader with a full disk must accept it")

	version, revision := h.state.Tenant("a").GetVersion(), h.state.Revision()
	h.do(h.dropOf("a", &clusterpb.Drops{BeforeMs: want.BeforeMs - hour, EarlyMs: want.EarlyMs}))
	h.do(h.dropOf("a", &clusterpb.Drops{BeforeMs: want.BeforeMs}))
	h.do(h.dropOf("unknown", want))
	require.Len(t, h.state.Events(revision), 1, "only the first drop is an event")
	require.Equal(t, version, h.state.Tenant("a").GetVersion())
	require.Equal(t, want.BeforeMs, h.state.ExpiredBefore(h.state.Tenant("a"), h.now))

	h.do(&clusterpb.DeleteTenant{Id: "a"})
	h.do(h.dropOf("a", &clusterpb.Drops{BeforeMs: want.DiscardedBeforeMs, DiscardedBeforeMs: want.DiscardedBeforeMs}))
	h.do(&clusterpb.UndeleteTenant{Id: "a"})
	h.do(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{RetentionMs: new(90 * Day)}})
	h.do(&clusterpb.RestoreState{Source: "daily", Tenants: []*clusterpb.RestoredTenant{{Id: "a", Version: h.state.Tenant("a").GetVersion()}}})
	require.True(t, proto.Equal(want, h.state.Tenant("a").GetDrops()), "%v", h.state.Tenant("a").GetDrops())

	late := h.dropOf("a", want)
	h.do(&clusterpb.DeleteTenant{Id: "a", Now: true})
	h.do(&clusterpb.PutTenant{Id: "a"})
	h.do(late)
	require.Nil(t, h.state.Tenant("a").GetDrops(), "the drop was that of the deleted tenant")
	h.refused(clusterpb.Refusal_INVALID, "drops", h.dropOf("a", nil))
	h.refused(clusterpb.Refusal_INVALID, "drops", h.dropOf("a", &clusterpb.Drops{BeforeMs: maxTime + 1}))
}
