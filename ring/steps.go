package ring

import "slices"

// NextSteps returns the next changes that bring the slots closer to their planned replicas. For
// each slot that differs from the plan and may change, one replica is added, replaced or removed. A
// slot without replicas gets all its planned replicas at once. The quorum changes in the same step,
// or in a separate step if the replicas already match. A quorum increase waits until the slot has
// enough replicas, so that no write is refused while a ring grows.
//
// A slot may change once its past epochs are closed. A repair (see Repairs) does not wait for that,
// because an unresponsive store can keep epochs open for a long time. The last argument lists the
// stores that were declared lost.
func NextSteps(t *Table, target []Set, quorum int, lost ...Store) []Step {
	var steps []Step
	for i, want := range target[:min(len(t.slots), len(target))] {
		s := &t.slots[i]
		if s.Replicas.Same(want) && s.Quorum == quorum {
			continue
		}
		next := Step{Slot: i, Replicas: toward(s.Replicas, want, lost), Quorum: quorum, Base: s.Changed}
		if !t.Settled(i) && !Repairs(s.Replicas, next.Replicas, func(st Store) bool { return slices.Contains(lost, st) }) {
			continue
		}
		if quorum > next.Replicas.Len() && quorum <= want.Len() {
			next.Quorum = s.Quorum
		}
		steps = append(steps, next)
	}
	return steps
}

// Repairs reports whether a change of a slot's replicas is a repair: it adds a store and removes
// only lost stores.
func Repairs(old, next Set, lost func(Store) bool) bool {
	kept := 0
	for i := range old.n {
		switch st := old.stores[i]; {
		case next.Has(st):
			kept++
		case !lost(st):
			return false
		}
	}
	return next.Len() > kept
}

// toward changes one of a slot's current replicas to bring them closer to the planned
// replicas. It prefers adding to replacing, and replacing to removing, so that a slot never has
// fewer replicas than necessary. Lost stores are removed first.
func toward(now, target Set, lost []Store) Set {
	if now.Len() == 0 {
		return target
	}
	var gone, come Store
	for i := range now.n {
		if st := now.stores[i]; !target.Has(st) && (gone == 0 || !slices.Contains(lost, gone) && slices.Contains(lost, st)) {
			gone = st
		}
	}
	for i := range target.n {
		if st := target.stores[i]; come == 0 && !now.Has(st) {
			come = st
		}
	}
	switch {
	case come == 0:
		return now.Without(gone)
	case gone == 0 || now.Len() < target.Len():
		return now.With(come)
	default:
		return now.Replace(gone, come)
	}
}

// StepsLeft counts the changes needed to bring all slots to their planned replicas: one for each
// replica that is added, removed or replaced, and one if only the quorum differs.
func StepsLeft(t *Table, target []Set, quorum int) int {
	n := 0
	for i, want := range target[:min(len(t.slots), len(target))] {
		s := &t.slots[i]
		if d := s.Replicas.distance(want); d > 0 {
			n += d
		} else if s.Quorum != quorum {
			n++
		}
	}
	return n
}

// HeldAt counts the slots that each store held at revision rev, ignoring epochs that have expired.
func (t *Table) HeldAt(rev uint64) map[Store]int {
	held := map[Store]int{}
	count := func(s Set) {
		for i := range s.Len() {
			held[s.At(i)]++
		}
	}
	for i := range t.slots {
		if t.slots[i].Changed <= rev {
			count(t.slots[i].Replicas)
		}
	}
	for e := range t.past.epochs() {
		if e.From <= rev && rev < e.To {
			count(e.Replicas)
		}
	}
	return held
}
