// Package resultcache keeps the results of range queries and the summaries of long ranges, together with the stamps of
// the samples that they read.
//
// Nothing invalidates an entry. Instead, every query fetches the current stamps before it reads samples, and reuses
// only the steps for whose reach they are unchanged; see docs/decisions/result-cache.md.
//
// A stamp is an ID and a time range:
//
//   - a member's block, with the block's range
//   - a member's last commit for a range of about four minutes, with that range, or more if the commit's samples span more
//   - the opening of a member's TSDB, for all times
//   - a block in the bucket, with the part that the query reads
//
// This is exact because blocks are immutable, a commit changes its stamp before it is acknowledged, and stamps are read
// before samples. A commit's stamp is removed only once its samples are in a block. A result is stored only if it came
// from the members and the catalogue that supplied the stamps, without conflicting values. Deletions of series and the
// cluster's settings are part of the key.
//
// PromQL does not report which step caused a note. A note is therefore kept while the query has all steps of an
// evaluation that caused it. Otherwise the remaining steps are evaluated again.
//
// A PromQL note may appear for two positions in the expression, and a subquery's note may remain for one step after
// its cause has left the range.
package resultcache

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/api/prom/pieces"
	"github.com/muster-metrics/muster/api/prom/summary"
	"github.com/muster-metrics/muster/tsdb"
)

// StampBytes is the memory of one stamp.
const StampBytes = 24

// Input holds the stamps of the times that a query's steps read with one reach.
type Input struct {
	reach  pieces.Reach
	stamps []tsdb.Stamp // sorted by ID
}

// NewInput returns an Input, which owns the stamps.
func NewInput(reach pieces.Reach, stamps []tsdb.Stamp) Input {
	slices.SortFunc(stamps, func(a, b tsdb.Stamp) int { return cmp.Compare(a.ID, b.ID) })
	return Input{reach, slices.Compact(stamps)}
}

// Entry is a cached result. It must not be modified once it is in a cache.
type Entry struct {
	Steps       pieces.Steps
	Lag         int64   // milliseconds from the last step to the time of the query
	Inputs      []Input // the same reaches for every entry of a key
	Result      promql.Matrix
	ResultBytes int64
	Notes       pieces.Notes
	// Summaries replaces Result if the key has a kind of summaries. The steps are then the table's segments.
	Summaries *summary.Table
	// Wanted is set in a placeholder, which has neither stamps nor a result. It is the size of the omitted summaries.
	Wanted int64
}

// IsPlaceholder reports whether the entry only records that a query could have stored summaries.
func (e *Entry) IsPlaceholder() bool { return e.Wanted > 0 }

// replaces reports whether an older entry of the same key is no longer needed, because e has almost all its steps, or
// has the same range relative to the present.
func (e *Entry) replaces(old *Entry) bool {
	const (
		lostShare = 32
		jitterMs  = 10_000 // a query may wait in the browser or in the node
	)
	if old.Steps.Count-old.Steps.Overlap(e.Steps) <= old.Steps.Count/lostShare {
		return true
	}
	isAsLong := max(e.Steps.Count-old.Steps.Count, old.Steps.Count-e.Steps.Count) <= 1
	return isAsLong && max(e.Lag-old.Lag, old.Lag-e.Lag) < e.Steps.Interval+jitterMs
}

// Reusable reports for each step of a query with the same key whether the entry has its current value. The other steps
// of a graph come in runs of at least pieces.MinSteps.
func (e *Entry) Reusable(steps pieces.Steps, inputs []Input) []bool {
	valid := make([]bool, steps.Count)
	for i := range valid {
		valid[i] = e.Steps.Start <= steps.At(i) && steps.At(i) <= e.Steps.End()
	}
	for i, input := range inputs {
		reach := input.reach
		first := max(steps.Start, e.Steps.Start) + reach.From
		last := min(steps.End(), e.Steps.End()) + reach.To
		// A conflict between the reaches of two steps changes no value, but causes a warning if both are evaluated.
		unread := max(steps.Interval-(reach.To-reach.From+1), 0)
		invalidate := func(mint, maxt int64) {
			from := sort.Search(steps.Count, func(i int) bool { return steps.At(i)+reach.To+unread >= mint })
			to := sort.Search(steps.Count, func(i int) bool { return steps.At(i)+reach.From-unread > maxt })
			clear(valid[from:max(from, to)])
		}
		invalidate(last+1, math.MaxInt64) // the stamps of these times cannot be compared
		if steps.Start < e.Steps.Start {
			invalidate(math.MinInt64, first-1)
		}
		eachChange(e.Inputs[i].stamps, input.stamps, func(mint, maxt int64) {
			if first <= maxt && mint <= last { // both queries have asked for the stamps of these times
				invalidate(mint, maxt)
			}
		})
	}
	if e.Summaries == nil {
		widenSingleSteps(valid)
	}
	return valid
}

// Invalidate clears the result of Reusable for some parts of the steps.
func Invalidate(valid []bool, steps pieces.Steps, parts []pieces.Steps) {
	for _, part := range parts {
		from := int((part.Start - steps.Start) / steps.Interval)
		clear(valid[from : from+part.Count])
	}
	widenSingleSteps(valid)
}

// Best returns the first entry that has the most steps of a query, and the result of its Reusable method. It returns
// nil if no step can be reused.
func Best(entries []*Entry, steps pieces.Steps, inputs []Input) (best *Entry, valid []bool) {
	most := 0
	for _, e := range entries {
		if e.Steps.Overlap(steps) <= most {
			continue
		}
		reusable := e.Reusable(steps, inputs)
		if n := CountTrue(reusable); n > most {
			best, valid, most = e, reusable, n
		}
	}
	return best, valid
}

// CountTrue returns the number of reusable steps.
func CountTrue(all []bool) (n int) {
	for _, v := range all {
		if v {
			n++
		}
	}
	return n
}

// eachChange reports the inclusive time ranges that an ID covers in only one of two sorted lists.
func eachChange(a, b []tsdb.Stamp, changed func(mint, maxt int64)) {
	for len(a)+len(b) > 0 {
		if len(a) == 0 || (len(b) > 0 && b[0].ID < a[0].ID) {
			a, b = b, a
		}
		x := a[0]
		a = a[1:]
		if len(b) == 0 || b[0].ID != x.ID {
			changed(x.Mint, x.Maxt)
			continue
		}
		y := b[0]
		b = b[1:]
		if x.Mint != y.Mint {
			changed(min(x.Mint, y.Mint), max(x.Mint, y.Mint)-1)
		}
		if x.Maxt != y.Maxt {
			changed(min(x.Maxt, y.Maxt)+1, max(x.Maxt, y.Maxt))
		}
	}
}

// widenSingleSteps invalidates a neighbour of each invalid step that has no invalid neighbour.
func widenSingleSteps(valid []bool) {
	for i := range valid {
		switch {
		case valid[i] || (i > 0 && !valid[i-1]):
		case i+1 < len(valid):
			valid[i+1] = false
		case i > 0:
			valid[i-1] = false
		}
	}
}
