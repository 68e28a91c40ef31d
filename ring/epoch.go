package ring

// Epoch is an ended period in which a slot had the same replicas and the same quorum.
type Epoch struct {
	Slot     int
	Replicas Set
	Quorum   int
	// From and To are the revisions at which it began and ended.
	From, To uint64
	// Begin and End are the times of these revisions, Unix milliseconds.
	Begin, End int64
	// Closed is the revision from which on no write can begin in the epoch; 0 while one
	// can.
	Closed uint64
	// ClosedAt is the time of Closed. It is never before End.
	ClosedAt int64
	// Targets are the stores that copy its samples after it was closed.
	Targets []Target
}

// lastWrite is the time after which no write begins in the epoch. That is later than End:
// until the epoch is closed, a sender and a quorum that do not know of the change
// acknowledge samples of any time.
func (e Epoch) lastWrite() int64 {
	if e.Closed == 0 {
		return endOfTime
	}
	return max(e.End, e.ClosedAt)
}

// EpochKey names an ended epoch of a table.
type EpochKey struct {
	Slot int
	To   uint64
}

// Closable says whether no write can begin in the epoch any more. Either so many replicas
// have announced To or a later revision that every quorum includes one of them, or all
// replicas have that are not lost. announced returns the newest revision below which a
// store has no write in progress; 0 if that is not known.
func (e Epoch) Closable(announced func(Store) uint64, lost func(Store) bool) bool {
	need := ReadQuorum(e.Replicas.Len(), e.Quorum)
	have, open := 0, 0
	for i := range e.Replicas.Len() {
		st := e.Replicas.At(i)
		switch {
		case lost(st):
		case announced(st) >= e.To:
			have++
		default:
			open++
		}
	}
	return have >= need || open == 0
}

// Passed says whether no write can begin by a table older than revision rev. It closes
// the former routes of tenants, which concern the whole table.
func (t *Table) Passed(rev uint64, announced func(Store) uint64, lost func(Store) bool) bool {
	for g := range t.Spans() {
		if g.Closed == 0 && !(Epoch{Replicas: g.Replicas, Quorum: g.Quorum, To: rev}).Closable(announced, lost) {
			return false
		}
	}
	return true
}
