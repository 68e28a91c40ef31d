package quota

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// fullShards holds tenants of 20,000 series each.
type fullShards []tsdb.Key

func (h fullShards) Keys() []tsdb.Key     { return h }
func (fullShards) Series(tsdb.Key) uint64 { return 8 * ring.SeriesPerShard }
func (fullShards) SeriesIn(_ tsdb.Key, held *tsdb.SlotSet) int64 {
	return int64(8 * ring.SeriesPerShard * held.Share())
}

func TestUnevenTenantsGetAllSlotsOneAtATime(t *testing.T) {
	now := time.Now()
	c, store := statetest.From(t, func() time.Time { return now }, state.EmptyState()), statetest.StoreID("n1")
	c.Apply(&clusterpb.InitCluster{
		ClusterVersion: state.NewestVersion,
		Name:           "test", Id: strings.Repeat("0a", 16), StoreId: store[:], ReplicationFactor: 1, Slots: 16,
		Member: &clusterpb.Member{Name: "n1", Address: "127.0.0.1:1", KeyHash: []byte(strings.Repeat("k", 32))},
	})
	var heads fullShards
	for id := 'a'; len(heads) < 2; id++ {
		if id := string(id); ring.ShardsOf(id, 8, 16).First == 0 {
			c.Apply(&clusterpb.PutTenant{Id: id, Spec: &clusterpb.TenantSpec{Shards: new(int64(state.ShardsAuto))}})
			heads = append(heads, tsdb.Key{Tenant: id, Incarnation: c.State().Revision()})
		}
	}
	shards := NewShards(store, heads)
	fit := func(after time.Duration) (counts []uint32) {
		now = now.Add(after)
		c.Apply(&clusterpb.FitShards{Tenants: shards.Needed(c.State(), now)})
		for _, key := range heads {
			counts = append(counts, c.State().Tenant(key.Tenant).GetRoute().GetShards())
		}
		return counts
	}
	require.Equal(t, []uint32{8, 8}, fit(0))
	require.Equal(t, []uint32{8, 8}, fit(time.Hour))
	c.Join("n2")
	for slot := range 4 { // a quarter of the ring, but half of each tenant
		c.MoveSlot(slot, "n2")
	}
	require.Equal(t, []uint32{16, 8}, fit(0))
	require.Equal(t, []uint32{16, 8}, fit(evenPause/2))
	require.Equal(t, []uint32{16, 16}, fit(evenPause))
}
