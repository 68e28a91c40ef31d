package peers

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/layout"
)

func TestAWindowHasTheQuorumOfItsRing(t *testing.T) {
	c := apitest.New(t, func() time.Time { return time.Now().AddDate(-1, 0, 0) }, 3)
	c.PutTenant("a")
	m := Members{state: c.State}
	require.Equal(t, 1, m.Quorum(layout.Window{Tenant: "a", MaxTime: time.Now().UnixMilli()}))
	c.Apply(&clusterpb.PutRing{Name: state.DefaultRing, ReplicationFactor: 3})
	for _, replicas := range [][]uint32{{1, 2}, {1, 2, 3}} {
		r := c.State().Ring(state.DefaultRing)
		step := &clusterpb.SlotStep{Replicas: replicas, Quorum: uint32(len(replicas) - 1), Base: r.Table.Slot(0).Changed}
		c.Apply(&clusterpb.MoveSlots{Ring: r.Spec.GetId(), Steps: []*clusterpb.SlotStep{step}})
		c.Apply(&clusterpb.CloseEpochs{Ring: r.Spec.GetId(), Epochs: []*clusterpb.EpochKey{{To: c.State().Revision()}}})
	}
	for _, age := range []time.Duration{0, 100 * 24 * time.Hour} {
		start := time.Now().Add(-age).UnixMilli()
		require.Equal(t, 2, m.Quorum(layout.Window{Tenant: "a", MinTime: start, MaxTime: start + 1000}), age)
	}
}
