package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/diff"
)

func TestATenantWithManyRoutesIsComparedOnce(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		for i := range int64(10) {
			b.Apply(&clusterpb.PutTenant{Id: b.key.Tenant, Spec: &clusterpb.TenantSpec{Shards: new(1 + i%2)}})
		}
		from, n1, n2 := inClosedWindow(), b.nodes[0], b.nodes[1]
		b.writeMinute(from, n1.Name)
		in, differences := diff.NewMinutes([]int64{diff.MinuteOf(from.UnixMilli())}), 0
		written := ring.Period{Begin: from.UnixMilli(), End: time.Now().UnixMilli()}
		_, err := n1.healer.compareWith(t.Context(), b.State(), peer{node: n2.Name, store: n2.Store}, in, scope{written: written}, func(comparison, difference) error {
			differences++
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, 1, differences)
	})
}

func TestASlotOfSeveralRoutesKeepsAllItsMinutes(t *testing.T) {
	group := func(slots byte, minutes ...int64) slotMinutes {
		return slotMinutes{diff.NewMinutes(minutes), ring.SlotSet{Total: 8, Bits: []byte{slots}}}
	}
	got := disjoint([]slotMinutes{group(0b1111, 1), group(0b0001, 1, 2, 5), group(0b0110, 1, 2), group(0b0010, 1, 2, 5)})
	require.Equal(t, []slotMinutes{group(0b0011, 1, 2, 5), group(0b0100, 1, 2), group(0b1000, 1)}, got)
}
