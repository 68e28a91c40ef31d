package coverage

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestOnlyAWriteQuorumOfAbsentReplicasCanOutvote(t *testing.T) {
	now := time.Now()
	b := statetest.New(t, func() time.Time { return now }, nil)
	for _, name := range []string{"n2", "n3", "n4", "n5"} {
		b.Join(name)
	}
	b.PutTenant("a")
	can := func(later time.Duration, absent ...string) bool {
		return CanOutvote(b.State(), b.State().Tenant("a"), PeriodOf(now.UnixMilli(), now.Add(time.Hour).UnixMilli()), now.Add(later).UnixMilli(), absent)
	}
	require.False(t, can(time.Hour, "n1", "n2"), "a single replica has no conflicts")
	b.Apply(&clusterpb.PutRing{Name: state.DefaultRing, ReplicationFactor: 3})
	for _, replicas := range [][]uint32{{1, 2}, {1, 2, 3}} {
		r := b.State().Ring(state.DefaultRing)
		b.Apply(&clusterpb.MoveSlots{Ring: r.Spec.GetId(), Steps: []*clusterpb.SlotStep{{
			Replicas: replicas, Quorum: uint32(len(replicas) - 1), Base: r.Table.Slot(0).Changed,
		}}})
		b.Apply(&clusterpb.CloseEpochs{Ring: r.Spec.GetId(), Epochs: []*clusterpb.EpochKey{{To: b.State().Revision()}}})
	}
	require.True(t, can(time.Hour, "n2", "n3"))
	require.True(t, can(1000*time.Hour, "n2", "n3"), "expired samples")
	require.False(t, can(time.Hour, "n3", "n4", "n5"), "only one is a replica")
	require.False(t, can(time.Hour, "n1", "n2", "n3"), "no other member has the series")
}
