package state

import (
	"cmp"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Ring is a ring of the state: its settings and its slot table.
type Ring struct {
	// Spec holds the ring's settings, without its table. Its Version changes with the settings, but
	// not when slots move.
	Spec  *clusterpb.Ring
	Table *ring.Table

	// hash is the ring's contribution to State.Hash.
	hash uint64
}

// Deleted reports whether the ring was deleted and only its history remains.
func (r *Ring) Deleted() bool { return r.Spec.GetDeleted() != 0 }

// CreatedRevision is the revision at which the ring was created.
func (r *Ring) CreatedRevision() uint64 { return cmp.Or(r.Spec.GetBorn(), r.Spec.GetId()) }

// RF is the ring's replication factor.
func (r *Ring) RF() int { return int(r.Spec.GetReplicationFactor()) }

// Quorum returns the ring's configured write quorum. Each slot has its own quorum, which the leader
// gradually updates to this value.
func (r *Ring) Quorum() int { return modeOf(r.Spec.GetWriteQuorum()).Quorum(r.RF()) }

// Short counts the slots with fewer replicas than the replication factor.
func (r *Ring) Short() int {
	if r.Deleted() {
		return 0
	}
	return r.Table.Short(r.RF())
}

// BelowQuorum counts the slots with fewer replicas than their quorum. Writes to these slots fail
// with 503.
func (r *Ring) BelowQuorum() int {
	return r.countSlots(func(_ int, s *ring.Slot) bool { return s.Replicas.Len() < s.Quorum })
}

// countSlots counts the slots for which match, called with each slot's index and value, returns
// true.
func (r *Ring) countSlots(match func(int, *ring.Slot) bool) int {
	n := 0
	for i := range r.Table.Slots() {
		if match(i, r.Table.At(i)) {
			n++
		}
	}
	return n
}

// Rings returns the rings that are not deleted, oldest first.
func (s *ringSet) Rings() []*Ring {
	out := make([]*Ring, 0, len(s.rings))
	for _, r := range s.rings {
		if !r.Deleted() {
			out = append(out, r)
		}
	}
	return out
}

// AllRings returns all rings, oldest first, including deleted rings whose history has not expired.
func (s *ringSet) AllRings() []*Ring { return s.rings }

// Ring returns the ring with the given name, or nil if it does not exist or is deleted.
func (s *ringSet) Ring(name string) *Ring {
	for _, r := range s.rings {
		if r.Spec.GetName() == name && !r.Deleted() {
			return r
		}
	}
	return nil
}

// RingByID returns the ring with the given ID, even if it is deleted, or nil.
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

// QuorumFor returns the write quorum that the ring would have at replication factor rf.
func (r *Ring) QuorumFor(rf int) int { return modeOf(r.Spec.GetWriteQuorum()).Quorum(rf) }

// Eligible returns the nodes that may hold the ring's slots, sorted by name. Nodes that have been
// down for a long time are excluded if enough other nodes remain for all replicas.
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
