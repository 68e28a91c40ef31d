package ring

import (
	"iter"
	"slices"
)

// Span groups the epochs of a table that differ only in their slot, so that a read can check them
// all at once. Spans are shared and must not be modified.
type Span struct {
	Replicas Set
	Quorum   int
	Targets  []Target
	Others   []Store // see Epoch.Others
	Slots    []int
	// Written is the time range in which writes could start in these epochs, in Unix milliseconds.
	// A slot's oldest epoch has no start, and an epoch that is not closed has no end.
	Written Period
	// Closed is the revision from which no write can start in these epochs, or 0 while they are
	// open.
	Closed uint64
}

// Target is a store that restores a replica of a closed epoch: it copies all acknowledged samples from the
// epoch's replicas and from the other stores that have copied it.
type Target struct {
	Store Store
	// Revision is the revision at which the epoch was assigned to the store. The store records
	// its copying progress under this number.
	Revision uint64
}

// Assigned returns the revision at which a store was chosen to copy these epochs, or 0 if it
// was not.
func (s *Span) Assigned(st Store) uint64 {
	for _, t := range s.Targets {
		if t.Store == st {
			return t.Revision
		}
	}
	return 0
}

// Sources returns the stores that may have acknowledged the samples of these epochs.
func (s *Span) Sources() []Store { return append(s.Replicas.Append(nil), s.Others...) }

// Need returns the read quorum among the Sources.
func (s *Span) Need() int { return ReadQuorum(s.Replicas.Len()+len(s.Others), s.Quorum) }

// Holds reports whether a store is a replica of these epochs or receives them by copying.
func (s *Span) Holds(st Store) bool {
	return s.Replicas.Has(st) || s.Assigned(st) != 0 || slices.Contains(s.Others, st)
}

// Holders returns the replicas of these epochs, followed by the other stores that receive them by
// copying.
func (s *Span) Holders() []Store {
	all := s.Sources()
	for _, t := range s.Targets {
		if !slices.Contains(all, t.Store) {
			all = append(all, t.Store)
		}
	}
	return all
}

// Spans iterates over the table's current epochs and its unexpired past epochs. Epochs that differ
// only in their slot are grouped into one Span.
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

// SpansWithTargets iterates over the spans that are assigned to targets. It is much cheaper than Spans for a
// new table that has none.
func (t *Table) SpansWithTargets() iter.Seq[*Span] {
	return func(yield func(*Span) bool) {
		if !t.hasTargets() {
			return
		}
		for s := range t.Spans() {
			if len(s.Targets) > 0 && !yield(s) {
				return
			}
		}
	}
}

const (
	beginningOfTime = -endOfTime
	endOfTime       = int64(1)<<62 - 1
)

// spansOf groups the epochs of a table into spans, in slot order. Each epoch starts when its
// predecessor ended. The oldest epoch has no start, because the clock may have been ahead when the
// ring was created. An epoch of zero duration indicates that the clock was set back, so its end is
// not used as the start of the next epoch.
func spansOf(t *Table) (spans []Span) {
	type key struct {
		replicas Set
		quorum   int
		written  Period
		closed   uint64
		holders  string
	}
	index := map[key]int{}
	add := func(k key, slot int, targets []Target, others []Store) {
		k.holders = string(appendHolders(nil, targets, others))
		i, ok := index[k]
		if !ok {
			i, index[k] = len(spans), len(spans)
			spans = append(spans, Span{Replicas: k.replicas, Quorum: k.quorum, Targets: targets, Others: others, Written: k.written, Closed: k.closed})
		}
		spans[i].Slots = append(spans[i].Slots, slot)
	}
	for i := range t.slots {
		s, begin := &t.slots[i], beginningOfTime
		for _, e := range t.past.slots[i] {
			add(key{replicas: e.Replicas, quorum: e.Quorum, written: Period{begin, e.lastWrite()}, closed: e.Closed}, i, e.Targets, e.Others)
			if e.End > e.Begin {
				begin = e.End
			}
		}
		add(key{replicas: s.Replicas, quorum: s.Quorum, written: Period{begin, endOfTime}}, i, nil, nil)
	}
	return spans
}
