package ring

import (
	"math"
	"slices"
)

// Tenure records how long a store has held each slot of a table.
type Tenure struct {
	// since holds, for each slot, the time from which the store has held the slot
	// continuously, in Unix milliseconds. It is sinceAlways if the slot has always had this store
	// as a replica, and sinceNever if the store does not hold the slot.
	since []int64
	times []int64 // the distinct times at which the store received its current slots, in ascending order
}

// maxClockError is an upper bound on the clock skew between nodes in normal operation, in
// milliseconds.
const maxClockError = 10 * 60 * 1000

const (
	sinceAlways = math.MinInt64
	sinceNever  = math.MaxInt64
)

// TenureOf returns how long a store has held each slot, as of the given time in Unix milliseconds.
// Epochs that have expired from the table are too old to matter.
func (t *Table) TenureOf(st Store, now int64) *Tenure {
	n := &Tenure{since: make([]int64, len(t.slots))}
	for i := range t.slots {
		n.since[i] = t.HeldSince(i, st, now)
		if s := n.since[i]; s != sinceAlways && s != sinceNever {
			n.times = append(n.times, s)
		}
	}
	slices.Sort(n.times)
	n.times = slices.Compact(n.times)
	return n
}

// HeldSince returns the time from which a store has held a slot continuously, in Unix milliseconds.
// It returns math.MinInt64 if the store has always held the slot, and math.MaxInt64 if the store
// does not hold it. A time far after now must come from a clock that was ahead; in that case the
// store is treated as having always held the slot.
func (t *Table) HeldSince(slot int, st Store, now int64) int64 {
	since := t.slots[slot].heldSince(st, t.past.slots[slot])
	if since > now+maxClockError && since != sinceNever {
		return sinceAlways
	}
	return since
}

// heldSince implements Table.HeldSince by walking the slot's ended epochs from newest to oldest.
func (s *Slot) heldSince(st Store, past []Epoch) int64 {
	if !s.Replicas.Has(st) {
		return sinceNever
	}
	since := s.Since
	for k := len(past) - 1; k >= 0; k-- {
		if !past[k].Replicas.Has(st) {
			return since
		}
		since = past[k].Begin
	}
	return sinceAlways
}

// Slots returns the number of slots in the table.
func (n *Tenure) Slots() int { return len(n.since) }

// Steps counts the distinct times, up to the given time, at which the store received slots. Two
// times with the same count give the same HeldBefore results for all slots.
func (n *Tenure) Steps(time int64) int {
	i, found := slices.BinarySearch(n.times, time)
	if found {
		i++
	}
	return i
}

// HeldBefore reports whether the store has held the slot continuously since the given time, in Unix
// milliseconds, or has always held it.
func (n *Tenure) HeldBefore(slot int, time int64) bool {
	return n.since[slot] <= time && n.since[slot] != sinceNever
}
