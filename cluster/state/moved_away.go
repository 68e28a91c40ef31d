package state

import (
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// MovedAway identifies the series for which a store receives no more samples, because their slots
// or tenants have moved elsewhere. It is computed from a state and the revision that the store
// reports in its heartbeat, reusing the previous result for unchanged slot tables.
type MovedAway struct {
	announced uint64
	rings     map[uint64]*MovedAwaySlots // by ring ID
}

// MovedAwaySlots is the set of slots of one ring that have moved away from a store for good.
type MovedAwaySlots struct {
	// Ring is the ring's ID, or 0 for no ring.
	Ring uint64
	// Generation is a counter that increases each time that slots move off the store.
	Generation uint64

	table     *ring.Table
	left      ring.Held
	announced uint64
}

// MovedAwayFrom computes the slots that have moved away from store st. The last argument is the
// previous result, or nil.
func (s *State) MovedAwayFrom(st ring.Store, announced uint64, last *MovedAway) *MovedAway {
	p := &MovedAway{announced: announced, rings: make(map[uint64]*MovedAwaySlots, len(s.rings))}
	for _, r := range s.rings {
		id := r.Spec.GetId()
		var old *MovedAwaySlots
		if last != nil {
			old = last.rings[id]
		}
		p.rings[id] = old.update(id, r.Table, st, announced)
	}
	return p
}

func (r *MovedAwaySlots) update(id uint64, t *ring.Table, st ring.Store, announced uint64) *MovedAwaySlots {
	same := r != nil && r.table == t && r.left.Store() == st
	if same && (r.announced == announced || r.announced >= r.left.Newest()) {
		return r
	}
	now := &MovedAwaySlots{Ring: id, table: t, left: t.MovedAwayFrom(st, announced), announced: announced, Generation: 1}
	if r != nil {
		now.Generation = r.Generation
		if !now.left.Within(r.left) {
			now.Generation++
		}
	}
	return now
}

// Of returns the slots of the tenant's ring that have moved away from the store. It returns false
// while writes may still arrive through one of the tenant's former rings, or until the store's
// heartbeat confirms the tenant's current ring assignment.
func (p *MovedAway) Of(t *clusterpb.Tenant) (*MovedAwaySlots, bool) {
	route := t.GetRoute()
	if route.GetFrom() > p.announced {
		return nil, false
	}
	for _, past := range t.GetPastRoutes() {
		if past.GetClosed() == 0 || past.GetTo() > p.announced {
			return nil, false
		}
	}
	if route.GetRing() == 0 {
		return &MovedAwaySlots{Generation: 1}, true
	}
	r := p.rings[route.GetRing()]
	return r, r != nil
}

// Contains returns a function that reports whether a tenant's series belongs to a slot that has
// left the store, or that the store never held, given the xxhash64 of the series' canonical labels.
func (r *MovedAwaySlots) Contains(t *clusterpb.Tenant) func(hash uint64) bool {
	if r.table == nil {
		return func(uint64) bool { return true }
	}
	part, shards := ring.TenantHash(t.GetId()), ring.ShardsOf(t.GetId(), int(t.GetRoute().GetShards()), r.table.Slots())
	return func(hash uint64) bool { return r.left.Has(shards.First + ring.KeyOf(part, hash).Slot(shards.Count)) }
}
