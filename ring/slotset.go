package ring

import (
	"fmt"
	"iter"
)

// SlotSet is some slots of a table, in the form in which members send them: slot n is in the set
// if bit n%8 of byte n/8 is set.
type SlotSet struct {
	Total int // slots of the table
	Bits  []byte
}

// Has says whether the set has the slot.
func (s SlotSet) Has(slot int) bool { return s.Bits[slot/8]&(1<<(slot%8)) != 0 }

func (s SlotSet) add(slot int) { s.Bits[slot/8] |= 1 << (slot % 8) }

// Where are the slots of the set that are chosen.
func (s SlotSet) Where(chosen func(slot int) bool) SlotSet {
	out := SlotSet{s.Total, make([]byte, len(s.Bits))}
	for slot := range s.Total {
		if s.Has(slot) && chosen(slot) {
			out.add(slot)
		}
	}
	return out
}

// Empty says whether no slot is in the set.
func (s SlotSet) Empty() bool {
	for _, b := range s.Bits {
		if b != 0 {
			return false
		}
	}
	return true
}

// SeriesOf returns a function that says whether a tenant's series lies in these slots. It gets the
// hash of the series' labels. The set comes from another member, so its form is checked.
func (s SlotSet) SeriesOf(tenant string) (func(labels uint64) bool, error) {
	if s.Total <= 0 || s.Total > MaxSlots || s.Total&(s.Total-1) != 0 || len(s.Bits) != (s.Total+7)/8 {
		return nil, fmt.Errorf("a set of %d slots in %d bytes", s.Total, len(s.Bits))
	}
	hash := TenantHash(tenant)
	return func(labels uint64) bool { return s.Has(KeyOf(hash, labels).Slot(s.Total)) }, nil
}

// WrittenTo are the slots of which writes of a period, at least some, went to a span that is chosen.
func (t *Table) WrittenTo(p Period, chosen func(*Span) bool) SlotSet {
	return t.SlotsOf(func(yield func(*Span) bool) {
		for g := range t.Spans() {
			if p.Touches(g.Written) && chosen(g) && !yield(g) {
				return
			}
		}
	})
}

// SlotsOf returns the slots of some spans.
func (t *Table) SlotsOf(spans iter.Seq[*Span]) SlotSet {
	s := SlotSet{len(t.slots), make([]byte, (len(t.slots)+7)/8)}
	for g := range spans {
		for _, slot := range g.Slots {
			s.add(slot)
		}
	}
	return s
}

// SharedBy are the slots whose writes in a period went to both stores, at least some of them.
func (t *Table) SharedBy(a, b Store, p Period) SlotSet {
	return t.WrittenTo(p, func(s *Span) bool { return s.Replicas.Has(a) && s.Replicas.Has(b) })
}

// SharedThroughout are the slots of which both stores got all writes of a period. Their other replicas
// may have changed.
func (t *Table) SharedThroughout(a, b Store, p Period) SlotSet {
	part := t.WrittenTo(p, func(s *Span) bool { return !s.Replicas.Has(a) || !s.Replicas.Has(b) })
	return t.SharedBy(a, b, p).Where(func(slot int) bool { return !part.Has(slot) })
}
