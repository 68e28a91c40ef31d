package ring

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
)

// past is the ended epochs of a table that still matter. Tables share them, except for
// slots in which they differ: a move makes two tables a second, and each adds a few
// epochs to thousands.
type past struct {
	slots [][]Epoch // by slot, oldest first; never written to
	all   int
	open  int // how many of them are not closed
}

// pastOf sorts the epochs of a table with n slots in place and keeps the slice.
func pastOf(epochs []Epoch, n int) (past, error) {
	slices.SortFunc(epochs, func(a, b Epoch) int { return cmp.Or(cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.From, b.From)) })
	p := past{slots: make([][]Epoch, n), all: len(epochs)}
	for len(epochs) > 0 {
		slot, k := epochs[0].Slot, 0
		if slot < 0 || slot >= n {
			return past{}, fmt.Errorf("epoch of slot %d in a table of %d", slot, n)
		}
		for ; k < len(epochs) && epochs[k].Slot == slot; k++ {
			if epochs[k].Closed == 0 {
				p.open++
			}
		}
		p.slots[slot], epochs = epochs[:k:k], epochs[k:]
	}
	return p, nil
}

// clone returns a copy that may be changed without changing p.
func (p past) clone() past {
	p.slots = slices.Clone(p.slots)
	return p
}

// add appends an epoch to those of its slot. Other tables keep theirs.
func (p *past) add(e Epoch) {
	of := p.slots[e.Slot]
	p.slots[e.Slot] = append(of[:len(of):len(of)], e)
	p.all++
	if e.Closed == 0 {
		p.open++
	}
}

// epochs are those of all slots, by slot and age.
func (p past) epochs() iter.Seq[*Epoch] {
	return func(yield func(*Epoch) bool) {
		for _, of := range p.slots {
			for i := range of {
				if !yield(&of[i]) {
					return
				}
			}
		}
	}
}

// Past are the ended epochs that still matter, by slot and age.
func (t *Table) Past() iter.Seq[Epoch] {
	return func(yield func(Epoch) bool) {
		for e := range t.past.epochs() {
			if !yield(*e) {
				return
			}
		}
	}
}

// Ended counts the epochs of Past.
func (t *Table) Ended() int { return t.past.all }

// Open are the ended epochs that are not closed yet.
func (t *Table) Open() []Epoch {
	if t.past.open == 0 {
		return nil
	}
	open := make([]Epoch, 0, t.past.open)
	for e := range t.past.epochs() {
		if e.Closed == 0 {
			open = append(open, *e)
		}
	}
	return open
}

// Settled says whether every ended epoch of the slot is closed, so that the slot may
// change again.
func (t *Table) Settled(slot int) bool {
	return !slices.ContainsFunc(t.past.slots[slot], func(e Epoch) bool { return e.Closed == 0 })
}

// Close closes ended epochs at revision rev and time now. Keys that name no open epoch
// are ignored, because a leader may commit the same closing twice.
func (t *Table) Close(keys []EpochKey, rev uint64, now int64) *Table {
	return t.changeEpochs(keys, func(_ int, e *Epoch) {
		if e.Closed == 0 {
			e.Closed, e.ClosedAt = rev, max(now, e.End) // the clock of a new leader may be behind that of the old one
		}
	})
}

// SetTargets gives closed epochs the targets that a function returns for the index of their key
// and their present targets, which it must not modify. Other keys are ignored.
func (t *Table) SetTargets(keys []EpochKey, targets func(key int, old []Target) []Target) *Table {
	return t.changeEpochs(keys, func(key int, e *Epoch) {
		if e.Closed != 0 {
			e.Targets = targets(key, e.Targets)
		}
	})
}

func (t *Table) changeEpochs(keys []EpochKey, change func(key int, e *Epoch)) *Table {
	p, sum := t.past.clone(), t.sum
	for key, k := range keys {
		if k.Slot < 0 || k.Slot >= len(p.slots) {
			continue
		}
		i := slices.IndexFunc(p.slots[k.Slot], func(e Epoch) bool { return e.To == k.To })
		if i < 0 {
			continue
		}
		old, of := p.slots[k.Slot][i], slices.Clone(p.slots[k.Slot])
		change(key, &of[i])
		p.slots[k.Slot], sum = of, sum-old.sum()+of[i].sum()
		if old.Closed != of[i].Closed {
			p.open--
		}
	}
	return newTable(t.slots, p, sum)
}

// Expire drops epochs that were closed before that time. Samples may be as recent as the
// closing, so the end of the epoch does not count.
func (t *Table) Expire(before int64) *Table {
	expired := func(e Epoch) bool { return e.lastWrite() < before }
	p, sum := t.past.clone(), t.sum
	for slot, of := range p.slots {
		if !slices.ContainsFunc(of, expired) {
			continue
		}
		var kept []Epoch
		for _, e := range of {
			if expired(e) {
				sum -= e.sum()
			} else {
				kept = append(kept, e)
			}
		}
		p.slots[slot] = kept
		p.all -= len(of) - len(kept)
	}
	if p.all == t.past.all {
		return t
	}
	return newTable(t.slots, p, sum)
}
