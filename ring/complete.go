package ring

import "slices"

// group is all epochs of a table that differ in their slot only. A read checks a group
// once, however many slots it has.
type group struct {
	Replicas   Set
	Quorum     int
	Begin, End int64 // End is endOfTime while a write can begin in it
	slots      []int
	lasted     int64 // the sum of its ended epochs' lengths, milliseconds
}

const (
	beginningOfTime = -endOfTime
	endOfTime       = int64(1)<<62 - 1
)

// groupsOf groups the epochs of a table, in the order of their slots. Each begins when the
// one before it ended. The oldest has no beginning: nothing is older, whatever the clock said
// when the ring was made. Nor is a time known after an epoch that took none, because the clock
// was put back in it.
func groupsOf(t *Table) []group {
	type key struct {
		replicas   Set
		quorum     int
		begin, end int64
	}
	index := map[key]int{}
	var groups []group
	add := func(k key, slot int, lasted int64) {
		i, ok := index[k]
		if !ok {
			i = len(groups)
			index[k] = i
			groups = append(groups, group{k.replicas, k.quorum, k.begin, k.end, nil, 0})
		}
		groups[i].slots = append(groups[i].slots, slot)
		groups[i].lasted += lasted
	}
	for i := range t.slots {
		s, begin := &t.slots[i], beginningOfTime
		for _, e := range t.past.slots[i] {
			add(key{e.Replicas, e.Quorum, begin, e.lastWrite()}, i, e.End-e.Begin)
			if e.End > e.Begin {
				begin = e.End
			}
		}
		add(key{s.Replicas, s.Quorum, begin, endOfTime}, i, 0)
	}
	return groups
}

// Period is a span of time, Unix milliseconds, both ends inclusive.
type Period struct{ Begin, End int64 }

// Touches says whether the periods have a millisecond in common.
func (p Period) Touches(o Period) bool { return p.Begin <= o.End && o.Begin <= p.End }

// Widen returns the period with d milliseconds more at both ends.
func (p Period) Widen(d int64) Period { return Period{p.Begin - d, p.End + d} }

// Reach returns the period in which samples may lie that were written in a given period:
// earlier and later by the tenants' windows of that time, plus clock errors and delays. A
// longer period never has a shorter reach.
type Reach func(written Period) Period

// FixedReach is the Reach of samples that differ by at most d milliseconds from the time of
// their write.
func FixedReach(d int64) Reach { return func(written Period) Period { return written.Widen(d) } }

// Missing says why an answer is incomplete: for these slots and this period, too few of
// the stores that may have a sample answered.
type Missing struct {
	Slots  []int
	Period Period
	// Need replicas had to answer, and Have of them did. Silent are the others.
	Need, Have int
	Silent     []Store
	// Replicas are all stores of the slots.
	Replicas Set
}

// Complete returns what an answer over the period lacks; nothing if it is complete.
// answered says whether a store answered, has replayed its log, and reports no gap in the
// given period.
//
// The table must have been the committed one at some moment after the read began, which a
// Barrier makes sure of. Answers may be older than the Barrier, but not older than the
// read. The newest table that this node happens to have is not enough: others may already
// acknowledge writes in an epoch that it lacks, and no answer of the replicas in it could
// show that.
func (t *Table) Complete(period Period, reach Reach, answered func(Store, Period) bool) []Missing {
	var missing []Missing
	groups := t.groups()
	for i := range groups {
		g := &groups[i]
		epoch := reach(Period{g.Begin, g.End})
		if !epoch.Touches(period) {
			continue
		}
		need := ReadQuorum(g.Replicas.Len(), g.Quorum)
		common := Period{max(epoch.Begin, period.Begin), min(epoch.End, period.End)}
		have := 0
		var silent []Store
		for r := range g.Replicas.Len() {
			if st := g.Replicas.At(r); answered(st, common) {
				have++
			} else {
				silent = append(silent, st)
			}
		}
		if have < need {
			missing = append(missing, Missing{slices.Clone(g.slots), common, need, have, silent, g.Replicas})
		}
	}
	return missing
}

// Stores are all stores that may have a sample of the period, in the order of their
// numbers. A read asks every one of them.
func (t *Table) Stores(period Period, reach Reach) []Store {
	var out []Store
	groups := t.groups()
	for i := range groups {
		g := &groups[i]
		if reach(Period{g.Begin, g.End}).Touches(period) {
			out = g.Replicas.Append(out)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
