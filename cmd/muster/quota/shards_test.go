package quota

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// fullShards holds tenants of 5,000 series each.
type fullShards []tsdb.Key

func (h fullShards) Keys() []tsdb.Key     { return h }
func (fullShards) Series(tsdb.Key) uint64 { return 2 * ring.SeriesPerShard }
func (fullShards) SeriesIn(_ tsdb.Key, held *tsdb.SlotSet) int64 {
	return int64(2 * ring.SeriesPerShard * held.Share())
}

func TestUnevenTenantsGetAllSlotsOneAtATime(t *testing.T) {
	now := time.Now()
	c := statetest.New(t, func() time.Time { return now }, nil)
	c.Apply(&clusterpb.RaiseVersion{Version: state.NewestVersion})
	var heads fullShards
	for id := 'a'; len(heads) < 2; id++ {
		if id := string(id); ring.ShardsOf(id, 2, 4).First == 0 {
			c.Apply(&clusterpb.PutTenant{Id: id, Spec: &clusterpb.TenantSpec{Shards: new(int64(state.ShardsAuto))}})
			heads = append(heads, tsdb.Key{Tenant: id, Incarnation: c.State().Revision()})
		}
	}
	shards := NewShards(statetest.StoreID("n1"), heads)
	fit := func(after time.Duration) (counts []uint32) {
		now = now.Add(after)
		c.Apply(&clusterpb.FitShards{Tenants: shards.Needed(c.State(), now)})
		for _, key := range heads {
			counts = append(counts, c.State().Tenant(key.Tenant).GetRoute().GetShards())
		}
		return counts
	}
	require.Equal(t, []uint32{2, 2}, fit(0))
	require.Equal(t, []uint32{2, 2}, fit(time.Hour))
	c.Join("n2")
	c.MoveSlot(0, "n2") // a quarter of the ring, but half of each tenant
	require.Equal(t, []uint32{4, 2}, fit(0))
	require.Equal(t, []uint32{4, 2}, fit(evenPause/2))
	require.Equal(t, []uint32{4, 4}, fit(evenPause))
}
