package state

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestEndedLossesMakeRoomForWithdrawals(t *testing.T) {
	h := newCluster(t, 3, 4)
	var all []*clusterpb.WithdrawnLoss
	for i := range maxWithdrawnLosses + 1 {
		all = append(all, &clusterpb.WithdrawnLoss{Block: strconv.Itoa(i), NoticedMs: 2})
	}
	h.do(&clusterpb.AcceptLoss{Withdraw: all[1:]})
	earlier := []*clusterpb.WithdrawnLoss{{Block: "1", NoticedMs: 1}}
	h.refused(clusterpb.Refusal_UNSAFE, "blocks", &clusterpb.AcceptLoss{Withdraw: all[:1], Ended: earlier})
	h.do(&clusterpb.AcceptLoss{Withdraw: all[:1], Ended: all[2:]})
	require.Len(t, h.state.Cluster().GetWithdrawnLosses(), 2)
}
