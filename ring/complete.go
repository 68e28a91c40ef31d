package ring

import "slices"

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
	// Span has the holders of the slots.
	Span *Span
}

// Complete returns the epochs of a period in which no read quorum of replicas has answered.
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
	for g := range t.Spans() {
		epoch := reach(g.Written)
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
			missing = append(missing, Missing{g.Slots, common, need, have, silent, g})
		}
	}
	return missing
}

// Stores are all stores that may have a sample of the period, in the order of their
// numbers. A read asks every one of them.
func (t *Table) Stores(period Period, reach Reach) []Store {
	var out []Store
	for g := range t.Spans() {
		if reach(g.Written).Touches(period) {
			out = g.Replicas.Append(out)
			for _, target := range g.Targets {
				out = append(out, target.Store)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
