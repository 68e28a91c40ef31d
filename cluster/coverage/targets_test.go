package coverage

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// While the ring exists, its list of nodes makes new samples depend on the zone too.
func TestTheHistoryOfADeletedRingIsCopiedOutOfItsZone(t *testing.T) {
	b := statetest.New(t, time.Now, nil)
	for i, zone := range []string{"a", "a", "b", "c"} {
		name := fmt.Sprint("n", i+1)
		if i > 0 {
			b.Join(name)
		}
		b.Apply(&clusterpb.UpdateMember{Name: name, Zone: &zone})
	}
	b.Apply(&clusterpb.PutTenant{Id: "a"},
		&clusterpb.PutRing{Name: "old", Tenants: []string{"b"}, ReplicationFactor: 3, Slots: 1, Nodes: []string{"n1", "n2", "n3"}})
	id, epoch := b.State().Ring("old").Spec.GetId(), &ring.Span{Replicas: ring.SetOf(1, 2, 3), Quorum: 2, Slots: []int{0}, Closed: b.State().Revision()}
	targets := func() []ring.Store {
		return NewPlanner(b.State(), time.Now().UnixMilli()).newTargets(b.State().RingByID(id), epoch)
	}
	require.Empty(t, targets())
	b.Apply(&clusterpb.DeleteRing{Name: "old"})
	require.Equal(t, []ring.Store{3}, targets())
}
