package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/diff"
)

func TestRoutesWithTheSameShardsAreComparedOnce(t *testing.T) {
	onVersion5(t, 3, 3, func(t *testing.T, b *testCluster) {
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
		require.Equal(t, 3, differences, "one each for all slots, one shard and two shards")
	})
}
