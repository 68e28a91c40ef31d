package ring

import (
	"fmt"
	"iter"
)

// SlotSet is a subset of a table's slots in the format that members exchange: slot n is in the set
// if bit n%8 of byte n/8 is set.
type SlotSet struct {
	Total int // number of slots in the table
	Bits  []byte
}

// Has reports whether the set contains the slot.
func (s SlotSet) Has(slot int) bool { return s.Bits[slot/8]&(1<<(slot%8)) != 0 }

func (s SlotSet) add(slot int) { s.Bits[slot/8] |= 1 << (slot % 8) }

// Where returns the subset of slots for which the callback returns true.
func (s SlotSet) Where(chosen func(slot int) bool) SlotSet {
	out := SlotSet{s.Total, make([]byte, len(s.Bits))}
	for slot := range s.Total {
		if s.Has(slot) && chosen(slot) {
			out.add(slot)
		}
	}
	return out
}

// Union returns the slots of both sets, either of which may be the zero value. If their totals differ, the result
// has the higher total, because each of those slots is part of one slot of the smaller table.
func (s SlotSet) Union(o SlotSet) SlotSet {
	if s.Total == 0 {
		return o
	}
	return s.combine(o, func(inS, inO bool) bool { return inS || inO })
}

// Without returns the slots that are not in o. Totals are handled as in Union.
func (s SlotSet) Without(o SlotSet) SlotSet {
	return s.combine(o, func(inS, inO bool) bool { return inS && !inO })
}

func (s SlotSet) combine(o SlotSet, keep func(inS, inO bool) bool) SlotSet {
	if s.Total == 0 || o.Total == 0 {
		return s
	}
	out := SlotSet{max(s.Total, o.Total), make([]byte, max(len(s.Bits), len(o.Bits)))}
	for slot := range out.Total {
		if keep(s.Has(slot%s.Total), o.Has(slot%o.Total)) {
			out.add(slot)
		}
	}
	return out
}

// Full reports whether the set contains all slots.
func (s SlotSet) Full() bool {
	for slot := range s.Total {
		if !s.Has(slot) {
			return false
		}
	}
	return true
}

// Empty reports whether the set contains no slots.
func (s SlotSet) Empty() bool {
	for _, b := range s.Bits {
		if b != 0 {
			return false
		}
	}
	return true
}

// SeriesOf returns a function that reports whether a tenant's series, given by the hash of its
// labels, belongs to one of the set's slots. It returns an error if the set, which comes from
// another member, is malformed.
func (s SlotSet) SeriesOf(tenant string) (func(labels uint64) bool, error) {
	if s.Total <= 0 || s.Total > MaxSlots || s.Total&(s.Total-1) != 0 || len(s.Bits) != (s.Total+7)/8 {
		return nil, fmt.Errorf("invalid slot set: %d slots in %d bytes", s.Total, len(s.Bits))
	}
	hash := TenantHash(tenant)
	return func(labels uint64) bool { return s.Has(KeyOf(hash, labels).Slot(s.Total)) }, nil
}

// WrittenTo returns the slots that had an epoch in which writes could start during period p. Only
// epochs for which the callback returns true are considered.
func (t *Table) WrittenTo(p Period, chosen func(*Span) bool) SlotSet {
	return t.SlotsOf(func(yield func(*Span) bool) {
		for g := range t.Spans() {
			if p.Touches(g.Written) && chosen(g) && !yield(g) {
				return
			}
		}
	})
}

// SlotsOf returns all slots that belong to any of the given groups of epochs.
func (t *Table) SlotsOf(spans iter.Seq[*Span]) SlotSet {
	s := SlotSet{len(t.slots), make([]byte, (len(t.slots)+7)/8)}
	for g := range spans {
		for _, slot := range g.Slots {
			s.add(slot)
		}
	}
	return s
}

// SharedBy returns the slots for which at least some writes in period p went to both stores.
func (t *Table) SharedBy(a, b Store, p Period) SlotSet {
	return t.WrittenTo(p, func(s *Span) bool { return s.Replicas.Has(a) && s.Replicas.Has(b) })
}

// SharedThroughout returns the slots for which all writes in period p went to both stores. The
// slots' other replicas may have changed during the period.
func (t *Table) SharedThroughout(a, b Store, p Period) SlotSet {
	part := t.WrittenTo(p, func(s *Span) bool { return !s.Replicas.Has(a) || !s.Replicas.Has(b) })
	return t.SharedBy(a, b, p).Where(func(slot int) bool { return !part.Has(slot) })
}
