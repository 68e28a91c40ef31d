package ring

// Epoch is a past period in which a slot's replicas and write quorum did not change.
type Epoch struct {
	Slot     int
	Replicas Set
	Quorum   int
	// From and To are the revisions at which the epoch started and ended.
	From, To uint64
	// Begin and End are the times at which the epoch started and ended, in Unix milliseconds.
	Begin, End int64
	// Closed is the revision from which no write can start in the epoch, or 0 while the epoch is
	// open.
	Closed uint64
	// ClosedAt is the time at which the epoch was closed to writes. It is never before the epoch's
	// end.
	ClosedAt int64
	// Targets lists the stores that copy the epoch's samples after it is closed.
	Targets []Target
	// Others lists the stores, apart from Replicas, that may have been replicas under changes that a
	// cluster recovery lost. Any Quorum of them and Replicas may have acknowledged a sample.
	Others []Store
}

// lastWrite returns the time after which no write can start in the epoch. This can be later than
// End: until the epoch is closed, a sender and a quorum that have not seen the change still
// acknowledge writes in it.
func (e Epoch) lastWrite() int64 {
	if e.Closed == 0 {
		return endOfTime
	}
	return max(e.End, e.ClosedAt)
}

// EpochKey identifies an ended epoch in a table.
type EpochKey struct {
	Slot int
	To   uint64
}

// Closable reports whether the epoch can be closed because no new write can start in it. That is
// the case if a read quorum of its replicas, or every replica that is not lost, has confirmed the
// revision that ended the epoch. The announced callback returns the newest revision below which a
// store has no write in progress, or 0 if unknown.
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

// Passed reports whether writes routed with a table older than revision rev can no longer start in any
// slot. After a tenant has moved to another ring, it tells when the former ring can receive no more of
// that tenant's writes.
func (t *Table) Passed(rev uint64, announced func(Store) uint64, lost func(Store) bool) bool {
	for g := range t.Spans() {
		if g.Closed == 0 && !(Epoch{Replicas: g.Replicas, Quorum: g.Quorum, To: rev}).Closable(announced, lost) {
			return false
		}
	}
	return true
}
