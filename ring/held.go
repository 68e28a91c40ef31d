package ring

// Held is a bitmap of one store's slots. A receiver checks it for every series; unlike the table,
// it fits in the CPU cache.
type Held struct {
	store  Store
	bits   []uint64
	newest uint64
}

// HeldBy returns the slots that the store holds.
func (t *Table) HeldBy(st Store) Held {
	h := Held{store: st, bits: make([]uint64, (len(t.slots)+63)/64)}
	for i := range t.slots {
		if t.slots[i].Replicas.Has(st) {
			h.bits[i/64] |= 1 << (i % 64)
		}
		h.newest = max(h.newest, t.slots[i].Changed)
	}
	return h
}

// Store returns the store that the set belongs to.
func (h Held) Store() Store { return h.store }

// Newest returns the revision of the latest change to any slot in the table.
func (h Held) Newest() uint64 { return h.newest }

// Has reports whether the set contains the slot. For a sender that has seen the table's latest
// change, it is equivalent to the fence check in Holding.Admits.
func (h Held) Has(slot int) bool {
	return uint(slot/64) < uint(len(h.bits)) && h.bits[slot/64]&(1<<(slot%64)) != 0
}

// MovedAwayFrom returns the slots for which store st can receive no more samples. For such a slot,
// st is not a current replica, all epochs in which it was a replica are closed, and st itself has
// confirmed the slot's last change, so it has no write in progress. Closed epochs alone are not
// enough: closing needs only some of the replicas, which may not include st.
//
// The announced argument is the newest revision below which st has no write in progress. The result
// includes slots that st never held.
func (t *Table) MovedAwayFrom(st Store, announced uint64) Held {
	h := Held{store: st, bits: make([]uint64, (len(t.slots)+63)/64)}
	for i := range t.slots {
		s := &t.slots[i]
		// Expired epochs need no check: they were closed, and ended no later than the slot's last
		// change.
		if !s.Replicas.Has(st) && s.Changed <= announced {
			h.bits[i/64] |= 1 << (i % 64)
		}
		h.newest = max(h.newest, s.Changed)
	}
	for e := range t.past.epochs() {
		if e.Closed == 0 && e.Replicas.Has(st) {
			h.bits[e.Slot/64] &^= 1 << (e.Slot % 64)
		}
	}
	return h
}

// Within reports whether h is a subset of o.
func (h Held) Within(o Held) bool {
	for i, b := range h.bits {
		if i >= len(o.bits) && b != 0 || i < len(o.bits) && b&^o.bits[i] != 0 {
			return false
		}
	}
	return true
}
