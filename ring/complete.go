package ring

import (
	"iter"
	"slices"
)

// Period is a time range in Unix milliseconds. Both ends are inclusive.
type Period struct{ Begin, End int64 }

// Touches reports whether the periods overlap.
func (p Period) Touches(o Period) bool { return p.Begin <= o.End && o.Begin <= p.End }

// Widen returns the period extended by d milliseconds at both ends.
func (p Period) Widen(d int64) Period { return Period{p.Begin - d, p.End + d} }

// Reach maps a period of write times to the range of timestamps that samples written in that period
// can have. It extends the period in both directions by how far in the past and future the tenants'
// samples could be at that time, plus clock skew and delays. Extending the input never shrinks the
// result.
type Reach func(written Period) Period

// FixedReach returns a Reach for samples whose timestamps are within d milliseconds of their write
// time.
func FixedReach(d int64) Reach { return func(written Period) Period { return written.Widen(d) } }

// Missing describes an incomplete part of a query result: the slots and the period for which too
// few replicas responded.
type Missing struct {
	Slots  []int
	Period Period
	// Need is the read quorum, and Have is the number of replicas that responded. Silent lists the
	// remaining replicas.
	Need, Have int
	Silent     []Store
	// Span holds the slots' replicas and the stores that receive their samples by copying.
	Span *Span
}

// Complete returns the epochs in a period for which no read quorum responded. The answered callback
// reports whether a store responded, has replayed its WAL, and is missing no samples in the given
// period.
//
// The table must have been the latest committed table at some moment after the read started; a
// Barrier guarantees that. Responses may predate the Barrier, but not the start of the read. The
// newest table on this node is not enough: other nodes may already acknowledge writes in an epoch
// that it does not contain, and the responses of the replicas that it lists would not reveal that.
func (t *Table) Complete(period Period, reach Reach, answered func(Store, Period) bool) []Missing {
	return slices.Collect(t.Incomplete(period, reach, answered))
}

// Incomplete iterates over the epochs without a read quorum. Complete returns them as a list.
func (t *Table) Incomplete(period Period, reach Reach, answered func(Store, Period) bool) iter.Seq[Missing] {
	return func(yield func(Missing) bool) {
		for g := range t.Spans() {
			epoch := reach(g.Written)
			if !epoch.Touches(period) {
				continue
			}
			need := g.Need()
			common := Period{max(epoch.Begin, period.Begin), min(epoch.End, period.End)}
			have := 0
			var silent []Store
			var room [MaxReplicas]Store
			for _, st := range append(g.Replicas.Append(room[:0]), g.Others...) {
				if answered(st, common) {
					have++
				} else {
					silent = append(silent, st)
				}
			}
			if have < need && !yield(Missing{g.Slots, common, need, have, silent, g}) {
				return
			}
		}
	}
}

// Stores returns all stores that may have samples in a period, in ascending order. A read queries
// all of them.
func (t *Table) Stores(period Period, reach Reach) []Store {
	var out []Store
	for g := range t.Spans() {
		if reach(g.Written).Touches(period) {
			out = append(g.Replicas.Append(out), g.Others...)
			for _, target := range g.Targets {
				out = append(out, target.Store)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
