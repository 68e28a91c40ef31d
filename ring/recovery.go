package ring

import "slices"

// Recover returns the table after a cluster recovery at revision rev, which lost all changes after the
// revision known. Each slot keeps its replicas, and gets two closed epochs: one until the lost period,
// and one for that period, in which any of the given stores may have been a replica.
func (t *Table) Recover(known, rev uint64, lost Period, stores []Store) *Table {
	slots, p, sum := slices.Clone(t.slots), t.past.clone(), t.sum
	for i := range slots {
		s := &slots[i]
		end := func(to uint64, at int64, others []Store) {
			at = max(at, s.Since)
			e := Epoch{Slot: i, Replicas: s.Replicas, Quorum: s.Quorum, From: s.Changed, To: to, Begin: s.Since, End: at, Closed: to, ClosedAt: at, Others: others}
			p.add(e)
			sum += e.sum() - s.sum(i)
			s.Changed, s.Since = to, at
			sum += s.sum(i)
		}
		if first := max(known, s.Changed) + 1; first < rev {
			end(first, lost.Begin, nil)
		}
		end(rev, lost.End, othersOf(s.Replicas, stores))
	}
	return newTable(slots, p, sum)
}

// Correction corrects the epochs that Recover added for a lost period.
type Correction struct {
	// Stores lists all stores that may have been replicas.
	Stores []Store
	// Quorum lowers the write quorum, unless it is 0.
	Quorum int
	// Until raises the time of the last write, in Unix milliseconds.
	Until int64
	// Restart restarts the copying of the epochs even if nothing else changes.
	Restart bool
}

// Correct returns a table in which the epochs of the recovery at revision recovery are corrected. The
// targets of an epoch that changes have copied too little, so they are assigned again at revision rev.
func (t *Table) Correct(recovery, rev uint64, r Correction) *Table {
	keys := make([]EpochKey, len(t.slots))
	for i := range keys {
		keys[i] = EpochKey{i, recovery}
	}
	return t.changeEpochs(keys, func(_ int, e *Epoch) {
		before := e.sum()
		e.Others, e.ClosedAt = othersOf(e.Replicas, r.Stores), max(e.ClosedAt, r.Until)
		if r.Quorum > 0 {
			e.Quorum = min(e.Quorum, r.Quorum)
		}
		if r.Restart || e.sum() != before {
			e.Targets = slices.Clone(e.Targets)
			for i := range e.Targets {
				e.Targets[i].Revision = rev
			}
		}
	})
}

func othersOf(replicas Set, stores []Store) (others []Store) {
	for _, st := range stores {
		if !replicas.Has(st) {
			others = append(others, st)
		}
	}
	return others
}
