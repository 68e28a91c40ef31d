package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func acceptance(losses ...*clusterpb.AcceptedLoss) *clusterpb.AcceptLoss {
	return &clusterpb.AcceptLoss{Losses: losses}
}

func TestAnAcceptanceCoversOnlyItsLoss(t *testing.T) {
	h := newCluster(t, 3, 4)
	h.do(&clusterpb.PutTenant{Id: "a"})
	id, from := h.state.Ring(DefaultRing).Spec.GetId(), h.now
	h.do(acceptance(
		&clusterpb.AcceptedLoss{Ring: id, Tenant: "a", Store: 4, BeginMs: from, EndMs: from + 9, NoticedMs: 7},
		&clusterpb.AcceptedLoss{Ring: id, Tenant: "a", Store: 4, BeginMs: from + 10, EndMs: from + 19},
	))
	merged := h.state.AcceptedLosses(id, "a", 4)
	require.Len(t, merged, 1)
	require.Equal(t, []int64{from, from + 19, 7}, []int64{merged[0].GetBeginMs(), merged[0].GetEndMs(), merged[0].GetNoticedMs()})
	require.Empty(t, h.state.AcceptedLosses(id, "b", 4), "another tenant")
	require.Empty(t, h.state.AcceptedLosses(id, "a", 3), "another store")
	require.Empty(t, h.state.AcceptedLosses(id+1, "a", 4), "another ring")
	h.do(&clusterpb.RemoveMember{Name: "n4", Force: true})
	require.Empty(t, h.state.AcceptedLosses(id, "a", 4), "the loss of the whole store is another loss")

	h.refused(clusterpb.Refusal_INVALID, "losses", acceptance(&clusterpb.AcceptedLoss{Store: 1, BeginMs: 2, EndMs: 1}))
	h.refused(clusterpb.Refusal_NOT_FOUND, "", acceptance(&clusterpb.AcceptedLoss{Store: 9}))
	h.refused(clusterpb.Refusal_NOT_FOUND, "", acceptance(&clusterpb.AcceptedLoss{Store: 1, Tenant: "b"}))
	var many []*clusterpb.AcceptedLoss
	for i := range int64(maxAcceptedLosses) {
		many = append(many, &clusterpb.AcceptedLoss{Store: 1, BeginMs: 3 * i, EndMs: 3 * i})
	}
	h.refused(clusterpb.Refusal_UNSAFE, "losses", acceptance(many...))
}

func TestAcceptedLossesExpireWithTheirSamples(t *testing.T) {
	h := newCluster(t, 3, 4)
	id := h.state.Ring(DefaultRing).Spec.GetId()
	h.do(&clusterpb.RemoveMember{Name: "n4", Force: true})
	h.spread(DefaultRing)
	h.do(acceptance(
		&clusterpb.AcceptedLoss{Ring: id, Store: 4, Departed: true, EndMs: 1 << 60},
		&clusterpb.AcceptedLoss{Ring: id, Store: 1, EndMs: h.now},
	))
	h.do(&clusterpb.Expire{EpochsBeforeMs: testTime})
	require.Len(t, h.state.Cluster().GetAcceptedLosses(), 2)
	h.now += Day
	h.do(&clusterpb.Expire{EpochsBeforeMs: h.now})
	require.Empty(t, h.state.Cluster().GetAcceptedLosses())
}
