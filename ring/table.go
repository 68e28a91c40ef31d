package ring

import (
	"errors"
	"fmt"
	"slices"
	"sync"
)

// MaxSlots is the maximum number of slots in a table. A table of that size takes less than a
// megabyte.
const MaxSlots = 1 << 16

// Slot holds the current replicas and write quorum of a slot.
type Slot struct {
	Replicas Set
	// Quorum is how many replicas must store a sample before it is acknowledged. It may exceed the
	// number of replicas, in which case writes are refused.
	Quorum int
	// Changed is the revision at which the slot's replicas or quorum last changed.
	Changed uint64
	// Since is the time at which the slot's replicas or quorum last changed, in Unix milliseconds.
	Since int64
}

// Step is a change to the replicas or the write quorum of one slot.
type Step struct {
	Slot     int
	Replicas Set
	Quorum   int
	// Base is the value of Slot.Changed when the step was planned. The step is refused if the slot
	// has changed since.
	Base uint64
}

// Table holds the slots of a ring and their recent history. It is immutable: Apply, Close and
// Expire return a new table.
type Table struct {
	slots []Slot
	past  past
	sum   uint64
	// spans groups the table's epochs lazily, on the first read. While slots are
	// moving, a table may be replaced after half a second without ever being read.
	spans func() []Span
	// hasTargets reports whether any epoch is assigned to targets.
	hasTargets func() bool
	// closings returns the distinct values of Span.Closed in ascending order, starting with 0.
	closings func() []uint64
	// slotCounts returns the number of slots that each store holds.
	slotCounts func() map[Store]int
	// parts caches the results of For and Since by partKey.
	parts sync.Map
	// Only results of For and Since have the following fields.
	first int      // the ring's number for slot 0
	ends  []uint64 // the distinct revisions at which epochs ended, in ascending order
}

// ErrMoved means that a step was planned for a slot that has changed since.
var ErrMoved = errors.New("slot has changed since it was planned")

// New returns a table with the given slots and ended epochs. The number of slots must be a power of
// two, and the epochs may be in any order. The table retains both slices.
func New(slots []Slot, ended []Epoch) (*Table, error) {
	n := len(slots)
	if n == 0 || n&(n-1) != 0 || n > MaxSlots {
		return nil, fmt.Errorf("slots %d: want a power of two, at most %d", n, MaxSlots)
	}
	p, err := pastOf(ended, n)
	if err != nil {
		return nil, err
	}
	return newTable(slots, p, sumOfAll(slots, ended)), nil
}

// newTable returns a table from already validated slots and epochs and their precomputed hash.
func newTable(slots []Slot, p past, sum uint64) *Table {
	t := &Table{slots: slots, past: p, sum: sum}
	t.spans = sync.OnceValue(func() []Span { return spansOf(t) })
	t.hasTargets = sync.OnceValue(p.hasTargets)
	t.slotCounts = sync.OnceValue(func() map[Store]int { return countByStore(slots) })
	t.closings = sync.OnceValue(func() (all []uint64) {
		for s := range t.Spans() {
			all = append(all, s.Closed)
		}
		slices.Sort(all)
		return slices.Compact(all)
	})
	return t
}

// Empty returns the table of a new ring, whose slots have no replicas.
func Empty(slots int, quorum int, rev uint64, now int64) (*Table, error) {
	if slots <= 0 || slots > MaxSlots {
		return nil, fmt.Errorf("slots %d: want a power of two, at most %d", slots, MaxSlots)
	}
	s := make([]Slot, slots)
	for i := range s {
		s[i] = Slot{Quorum: quorum, Changed: rev, Since: now}
	}
	return New(s, nil)
}

// Slots returns the number of slots.
func (t *Table) Slots() int { return len(t.slots) }

// Slot returns a copy of slot i.
func (t *Table) Slot(i int) Slot { return t.slots[i] }

// At returns a pointer to slot i, avoiding a copy. The caller must not modify the slot.
func (t *Table) At(i int) *Slot { return &t.slots[i] }

// Apply returns a table with the slot changes applied at the given revision and time. The epochs
// that the changes end are added to the table's history, unless they have no replicas or started at
// the same revision. A step that changes nothing, or only the order of replicas, is ignored. If the
// time is before the slot's last change, because the leader's clock is behind, the time of that
// change is used instead.
func (t *Table) Apply(steps []Step, rev uint64, now int64) (*Table, error) {
	slots, p, sum := slices.Clone(t.slots), t.past.clone(), t.sum
	seen := make(map[int]bool, len(steps))
	for _, s := range steps {
		if s.Slot < 0 || s.Slot >= len(slots) {
			return nil, fmt.Errorf("slot %d: the table has %d", s.Slot, len(slots))
		}
		if seen[s.Slot] {
			return nil, fmt.Errorf("slot %d: two steps in one change", s.Slot)
		}
		seen[s.Slot] = true
		old := slots[s.Slot]
		if old.Changed > rev {
			return nil, fmt.Errorf("slot %d, changed at %d, cannot change at %d", s.Slot, old.Changed, rev)
		}
		if old.Changed != s.Base {
			return nil, fmt.Errorf("slot %d, planned at %d, changed at %d: %w", s.Slot, s.Base, old.Changed, ErrMoved)
		}
		if old.Replicas.Same(s.Replicas) && old.Quorum == s.Quorum {
			continue
		}
		since := max(now, old.Since)
		if old.Replicas.Len() > 0 && old.Changed < rev {
			e := Epoch{
				Slot: s.Slot, Replicas: old.Replicas, Quorum: old.Quorum,
				From: old.Changed, To: rev, Begin: old.Since, End: since,
			}
			p.add(e)
			sum += e.sum()
		}
		next := Slot{Replicas: s.Replicas, Quorum: s.Quorum, Changed: rev, Since: since}
		slots[s.Slot], sum = next, sum-old.sum(s.Slot)+next.sum(s.Slot)
	}
	return newTable(slots, p, sum), nil
}

// Held returns the number of slots that each store holds.
func (t *Table) Held() map[Store]int {
	held := map[Store]int{}
	for i := range t.slots {
		for r := range t.slots[i].Replicas.Len() {
			held[t.slots[i].Replicas.At(r)]++
		}
	}
	return held
}

// Short counts the slots with fewer than rf replicas.
func (t *Table) Short(rf int) int {
	n := 0
	for i := range t.slots {
		if t.slots[i].Replicas.Len() < rf {
			n++
		}
	}
	return n
}
