package repair

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// The slots are under-replicated for up to two hours after a disk was lost.
func TestSamplesWrittenWhileSlotsWereShortGetAThirdCopy(t *testing.T) {
	for _, after := range []time.Duration{time.Minute, 115 * time.Minute} {
		t.Run(after.String(), func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				at := time.Now().Add(-290 * time.Minute)
				id := statetest.StoreID("n2 again")
				b.ApplyAt(at.UnixMilli(), &clusterpb.CreateToken{Token: &clusterpb.Token{Id: "again", Role: clusterpb.TokenRole_ROLE_NODE, Hash: fmt.Appendf(nil, "%032s", "n2"), ExpiresMs: at.UnixMilli() + 1000}},
					&clusterpb.AddMember{Member: &clusterpb.Member{Name: "n2", Address: "127.0.0.1:1", KeyHash: fmt.Appendf(nil, "%032s", "again")}, StoreId: id[:], TokenId: "again", Replace: true})
				b.settle(at.UnixMilli()) // the lost store is removed from its slots while the node rejoins
				b.ApplyAt(at.UnixMilli(), &clusterpb.ActivateMember{Name: "n2"})
				require.Equal(t, 16, b.State().Ring("main").Short())
				b.start("n2")
				b.nodes[1], b.nodes = b.nodes[3], b.nodes[:3]
				for i := range series {
					b.write(i, at.Add(after), 60)
				}
				b.settle(at.Add(after + 5*time.Minute).UnixMilli())

				b.copyEpochs()
				b.requireRestored(60)
			})
		})
	}
}
