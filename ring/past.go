package ring

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
)

// past holds the ended epochs of a table that have not expired. Successive tables share
// the epochs of unchanged slots, because moving slots creates two tables per second and each adds
// only a few epochs to thousands.
type past struct {
	slots [][]Epoch // epochs by slot, oldest first; never modified in place
	all   int
	open  int // number of epochs that are not closed
}

// pastOf builds the epoch history of a table with n slots. It sorts the epochs in place and retains
// the slice.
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

// add appends an epoch to its slot's list without affecting other tables that share the list.
func (p *past) add(e Epoch) {
	of := p.slots[e.Slot]
	p.slots[e.Slot] = append(of[:len(of):len(of)], e)
	p.all++
	if e.Closed == 0 {
		p.open++
	}
}

// epochs iterates over all epochs, ordered by slot and then oldest first.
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

// Past iterates over the ended epochs that have not expired, ordered by slot and then oldest first.
func (t *Table) Past() iter.Seq[Epoch] {
	return func(yield func(Epoch) bool) {
		for e := range t.past.epochs() {
			if !yield(*e) {
				return
			}
		}
	}
}

// Ended returns the number of ended epochs that have not expired.
func (t *Table) Ended() int { return t.past.all }

// Open returns the ended epochs that are not closed yet.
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

// LastClosed returns the newest revision, up to the given one, at which epochs were closed, or 0.
func (t *Table) LastClosed(revision uint64) uint64 {
	all := t.closings()
	n, _ := slices.BinarySearch(all, revision+1)
	return all[n-1]
}

// Settled reports whether all ended epochs of a slot are closed, which allows the slot to change
// again.
func (t *Table) Settled(slot int) bool {
	return !slices.ContainsFunc(t.past.slots[slot], func(e Epoch) bool { return e.Closed == 0 })
}

// Close returns a table in which the given epochs are closed at revision rev and time now. It
// ignores keys that do not match an open epoch, because a leader may commit the same closing twice.
func (t *Table) Close(keys []EpochKey, rev uint64, now int64) *Table {
	return t.changeEpochs(keys, func(_ int, e *Epoch) {
		if e.Closed == 0 {
			e.Closed, e.ClosedAt = rev, max(now, e.End) // a new leader's clock may be behind the previous leader's
		}
	})
}

// SetTargets returns a table with new lists of the stores that copy the given closed epochs.
// The callback computes each list from the index of the epoch's key and the current list, which it
// must not modify. Keys that do not match a closed epoch are ignored.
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

// Expire returns a table without the epochs that were closed before the given time. It uses the
// closing time and not the end time, because an epoch accepts writes until it is closed.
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

func (p past) hasTargets() bool {
	for _, epochs := range p.slots {
		if slices.ContainsFunc(epochs, func(e Epoch) bool { return len(e.Targets) > 0 }) {
			return true
		}
	}
	return false
}
