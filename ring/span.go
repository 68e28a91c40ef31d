package ring

import (
	"iter"
	"slices"
)

// Span is the epochs of a table that differ only in their slot. A read checks a span once,
// however many slots it has. Spans are shared, and must not be modified.
type Span struct {
	Replicas Set
	Quorum   int
	Targets  []Target
	Slots    []int
	// Written is when writes could begin in it, Unix milliseconds. The oldest span has no
	// beginning, and one that is not closed has no end.
	Written Period
	// Closed is the revision from which on no write can begin in it; 0 while one can.
	Closed uint64
}

// Target is a store that copies all acknowledged samples of a closed epoch from its other holders.
// The holders of an epoch are its replicas and its targets.
type Target struct {
	Store Store
	// Revision is that of the assignment. The store records its progress under this number.
	Revision uint64
}

// Assigned returns the revision at which a store became a target; 0 if it is none.
func (s *Span) Assigned(st Store) uint64 {
	for _, t := range s.Targets {
		if t.Store == st {
			return t.Revision
		}
	}
	return 0
}

// Holds says whether a store is a replica or a target.
func (s *Span) Holds(st Store) bool { return s.Replicas.Has(st) || s.Assigned(st) != 0 }

// Holders returns the replicas, and then the targets that are no replicas.
func (s *Span) Holders() []Store {
	all := s.Replicas.Append(nil)
	for _, t := range s.Targets {
		if !slices.Contains(all, t.Store) {
			all = append(all, t.Store)
		}
	}
	return all
}

// Spans are the present slots and the ended epochs that still matter, equal ones together.
func (t *Table) Spans() iter.Seq[*Span] {
	return func(yield func(*Span) bool) {
		spans := t.spans()
		for i := range spans {
			if !yield(&spans[i]) {
				return
			}
		}
	}
}

const (
	beginningOfTime = -endOfTime
	endOfTime       = int64(1)<<62 - 1
)

// spansOf groups the epochs of a table, in the order of their slots. Each begins when the
// one before it ended. The oldest has no beginning: nothing is older, whatever the clock said
// when the ring was made. Nor is a time known after an epoch that took none, because the clock
// was put back in it.
func spansOf(t *Table) (spans []Span) {
	type key struct {
		replicas Set
		quorum   int
		written  Period
		closed   uint64
		targets  string
	}
	index := map[key]int{}
	add := func(k key, slot int, targets []Target) {
		k.targets = string(appendTargets(nil, targets))
		i, ok := index[k]
		if !ok {
			i, index[k] = len(spans), len(spans)
			spans = append(spans, Span{Replicas: k.replicas, Quorum: k.quorum, Targets: targets, Written: k.written, Closed: k.closed})
		}
		spans[i].Slots = append(spans[i].Slots, slot)
	}
	for i := range t.slots {
		s, begin := &t.slots[i], beginningOfTime
		for _, e := range t.past.slots[i] {
			add(key{replicas: e.Replicas, quorum: e.Quorum, written: Period{begin, e.lastWrite()}, closed: e.Closed}, i, e.Targets)
			if e.End > e.Begin {
				begin = e.End
			}
		}
		add(key{replicas: s.Replicas, quorum: s.Quorum, written: Period{begin, endOfTime}}, i, nil)
	}
	return spans
}
