package ring

// Claim holds the routing information that a sender attaches to a write: the intended store, the
// sender's revision, and the revision that the receiver must have reached.
type Claim struct {
	Store       Store
	Incarnation uint64
	Ring        uint64
	// Seen is the revision of the sender's control state.
	Seen uint64
	// Need is the revision that the receiver must have reached: the newest revision at which the tenant,
	// its ring assignment or any of the write's slots changed.
	Need uint64
}

// Holding is the state against which a receiver checks a tenant's writes: its own store, and the
// tenant's ring and slot table at one revision.
type Holding struct {
	Self     Store
	Revision uint64
	// Incarnation distinguishes the tenant from deleted tenants with the same ID. It is 0 if the
	// tenant does not exist.
	Incarnation uint64
	// Ring is the ID of the tenant's ring, or 0 if it has none.
	Ring uint64
	// Routed is the revision at which the tenant was last assigned to a ring.
	Routed uint64
	Table  *Table
}

// Verdict is the receiver's decision about an entire write message.
type Verdict uint8

// The possible results of Holding.Judge.
const (
	// Pass means that the write message as a whole is valid. Each series must still be checked with
	// Holding.Admits.
	Pass Verdict = iota
	// Behind means that the receiver's control state is older than the write requires, so the
	// receiver must catch up first.
	Behind
	// Stale means that the message was routed by an outdated state, and none of its series may be
	// stored.
	Stale
)

// Judge checks a write message's routing information against the receiver's state. It checks the
// revision first, because a receiver that is behind cannot determine whether the message is stale.
func (h Holding) Judge(c Claim) Verdict {
	switch {
	case h.Revision < c.Need:
		return Behind
	case c.Store != h.Self, c.Incarnation != h.Incarnation, h.Incarnation == 0:
		return Stale
	case c.Ring != h.Ring, h.Ring == 0, h.Routed > c.Seen:
		return Stale
	default:
		return Pass
	}
}

// Admits reports whether a series in the given slot may be stored: this store must hold the slot,
// and the slot must not have changed since the revision that the sender has seen. Both the old and
// the new replicas refuse outdated writes, which is what ends an epoch. Admits returns false for a
// slot that is out of range.
func (h Holding) Admits(slot int, seen uint64) bool {
	if uint(slot) >= uint(len(h.Table.slots)) {
		return false
	}
	s := &h.Table.slots[slot]
	return s.Changed <= seen && s.Replicas.Has(h.Self)
}
