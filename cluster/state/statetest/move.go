package statetest

import (
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// MoveSlot makes a member the only replica of a slot of the default ring. The slot's previous epoch
// stays open.
func (c *Cluster) MoveSlot(slot int, member string) {
	c.t.Helper()
	st := c.State()
	r := st.Ring(state.DefaultRing)
	c.Apply(&clusterpb.MoveSlots{Ring: r.Spec.GetId(), Steps: []*clusterpb.SlotStep{{
		Slot: uint32(slot), Replicas: []uint32{st.Member(member).GetStore()}, Quorum: 1, Base: r.Table.Slot(slot).Changed,
	}}})
}
