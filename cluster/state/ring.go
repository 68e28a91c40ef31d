package state

import (
	"cmp"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Ring is a ring of the state: its settings and its slot table.
type Ring struct {
	// Spec is the ring's object, without its table. Its Version changes with the
	// settings, and not when slots move.
	Spec  *clusterpb.Ring
	Table *ring.Table

	// hash is the ring's part of the state's hash.
	hash uint64
}

// Deleted says whether the ring was deleted and only its history is left.
func (r *Ring) Deleted() bool { return r.Spec.GetDeleted() != 0 }

// CreatedRevision is the revision at which the ring was created.
func (r *Ring) CreatedRevision() uint64 { return cmp.Or(r.Spec.GetBorn(), r.Spec.GetId()) }

// RF is the ring's replication factor.
func (r *Ring) RF() int { return int(r.Spec.GetReplicationFactor()) }

// Quorum is how many replicas must store a sample before the ring acknowledges it. Each
// slot has its own quorum, which follows by a step.
func (r *Ring) Quorum() int { return modeOf(r.Spec.GetWriteQuorum()).Quorum(r.RF()) }

// Short counts the slots with fewer replicas than the replication factor.
func (r *Ring) Short() int {
	if r.Deleted() {
		return 0
	}
	return r.Table.Short(r.RF())
}

// BelowQuorum counts the slots with fewer replicas than their quorum: writes
// to them get 503.
func (r *Ring) BelowQuorum() int {
	return r.countSlots(func(_ int, s *ring.Slot) bool { return s.Replicas.Len() < s.Quorum })
}

// countSlots counts the slots for which match returns true. It gets each slot's number too.
func (r *Ring) countSlots(match func(int, *ring.Slot) bool) int {
	n := 0
	for i := range r.Table.Slots() {
		if match(i, r.Table.At(i)) {
			n++
		}
	}
	return n
}

// Rings are the rings that are not deleted, the oldest first.
func (s *ringSet) Rings() []*Ring {
	out := make([]*Ring, 0, len(s.rings))
	for _, r := range s.rings {
		if !r.Deleted() {
			out = append(out, r)
		}
	}
	return out
}

// AllRings are all rings, the oldest first, including deleted ones with history that
// still matters.
func (s *ringSet) AllRings() []*Ring { return s.rings }

// Ring is the ring of that name which is not deleted; nil if there is none.
func (s *ringSet) Ring(name string) *Ring {
	for _, r := range s.rings {
		if r.Spec.GetName() == name && !r.Deleted() {
			return r
		}
	}
	return nil
}

// RingByID is the ring with that id, also when it is deleted; nil if there
// is none.
func (s *ringSet) RingByID(id uint64) *Ring {
	if i, ok := findRing(s.rings, id); ok {
		return s.rings[i]
	}
	return nil
}

func findRing(list []*Ring, id uint64) (int, bool) {
	return slices.BinarySearchFunc(list, id, func(r *Ring, id uint64) int {
		return cmp.Compare(r.Spec.GetId(), id)
	})
}

func modeOf(q clusterpb.WriteQuorum) ring.Mode {
	switch q {
	case clusterpb.WriteQuorum_ONE:
		return ring.One
	case clusterpb.WriteQuorum_ALL:
		return ring.All
	default:
		return ring.Majority
	}
}

// QuorumFor is the ring's quorum if it had this replication factor.
func (r *Ring) QuorumFor(rf int) int { return modeOf(r.Spec.GetWriteQuorum()).Quorum(rf) }

// Eligible are the nodes that may hold slots of the ring, by name. Those that are away are left
// out if enough others can hold all replicas.
func (s *State) Eligible(r *Ring) []ring.Node {
	var all, there []ring.Node
	for _, m := range s.members {
		if !Eligible(m) || !inList(r, m.GetName()) {
			continue
		}
		all = append(all, ring.Node{Store: StoreOf(m.GetStore()), Weight: m.GetWeight(), Zone: m.GetZone()})
		if !IsAway(m) {
			there = append(there, all[len(all)-1])
		}
	}
	if len(there) < r.RF() {
		return all
	}
	return there
}
