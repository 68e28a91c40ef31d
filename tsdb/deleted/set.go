// Package deleted removes deleted and expired samples from chunks, series and label lookups.
//
// Queries apply all of a tenant's records. Repairs, uploads and erasure apply only the final records, because
// an undo would otherwise find replicas missing.
package deleted

import (
	"slices"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/tsdb/packed"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// Record is one selector of a deletion.
type Record struct {
	// ID identifies the deletion. Final is the revision at which it became final, or 0 if it can be undone.
	ID, Final uint64
	// Matchers apply to the labels as the tenant wrote them.
	Matchers []*labels.Matcher
	// MinTime and MaxTime are inclusive, in Unix milliseconds.
	MinTime, MaxTime int64
	// ErasedInBucket is true while the control state records that no block in the bucket has the samples.
	ErasedInBucket bool
	// Expiry is true for a step of series_retention. Its labels are no secret, so only its samples are hidden and erased.
	Expiry bool
}

func (r *Record) overlaps(mint, maxt int64) bool { return r.MinTime <= maxt && mint <= r.MaxTime }

// Matches reports whether the record selects a series.
func (r *Record) Matches(ls labels.Labels) bool {
	for _, m := range r.Matchers {
		if !m.Matches(ls.Get(m.Name)) {
			return false
		}
	}
	return true
}

// Set holds a tenant's records. It is immutable, and an empty Set costs nothing.
type Set []Record

func (s Set) without(drop func(Record) bool) (kept Set) {
	for _, r := range s {
		if !drop(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

// WithoutExpiries returns the records of operators' deletions.
func (s Set) WithoutExpiries() Set { return s.without(func(r Record) bool { return r.Expiry }) }

// Final returns the records that cannot be undone.
func (s Set) Final() Set { return s.without(func(r Record) bool { return r.Final == 0 }) }

// Overlapping returns the records that include a time in [mint, maxt].
func (s Set) Overlapping(mint, maxt int64) Set {
	return s.without(func(r Record) bool { return !r.overlaps(mint, maxt) })
}

// ForTimes returns the records that a read of [mint, maxt] must apply. Chunks and label lookups reach beyond that
// range, so an operator's deletion of other times applies until the storage has erased it.
func (s Set) ForTimes(mint, maxt int64, isErased func(Record) bool) Set {
	return s.without(func(r Record) bool { return !r.overlaps(mint, maxt) && (r.Expiry || isErased(r)) })
}

// For returns the records that may select a series that matches ms.
func (s Set) For(ms []*labels.Matcher) Set {
	excludes := func(a, b *labels.Matcher) bool { return a.Type == labels.MatchEqual && !b.Matches(a.Value) }
	return s.without(func(r Record) bool {
		return slices.ContainsFunc(r.Matchers, func(a *labels.Matcher) bool {
			return slices.ContainsFunc(ms, func(b *labels.Matcher) bool { return a.Name == b.Name && (excludes(a, b) || excludes(b, a)) })
		})
	})
}

// Times returns the deleted times of a series, or nil.
func (s Set) Times(ls labels.Labels) (times tombstones.Intervals) {
	var name, value string // consecutive records often begin with the same label, which is then decoded once
	for i := range s {
		r := &s[i]
		if len(r.Matchers) > 0 {
			first := r.Matchers[0]
			if first.Name != name {
				name, value = first.Name, ls.Get(first.Name)
			}
			if !first.Matches(value) {
				continue
			}
		}
		if r.Matches(ls) {
			times = times.Add(tombstones.Interval{Mint: r.MinTime, Maxt: r.MaxTime})
		}
	}
	return times
}

// Covers reports whether the deleted times include all of [mint, maxt].
func Covers(times tombstones.Intervals, mint, maxt int64) bool {
	return tombstones.Interval{Mint: mint, Maxt: maxt}.IsSubrange(times)
}

// Exemplars removes the deleted exemplars from a result, in place.
func (s Set) Exemplars(all []exemplar.QueryResult) []exemplar.QueryResult {
	for i, one := range all {
		if times := s.Times(one.SeriesLabels); times != nil {
			all[i].Exemplars = slices.DeleteFunc(one.Exemplars, func(e exemplar.Exemplar) bool { return Covers(times, e.Ts, e.Ts) })
		}
	}
	return slices.DeleteFunc(all, func(one exemplar.QueryResult) bool { return len(one.Exemplars) == 0 })
}

// AppendKept appends the samples of c outside the deleted times: c itself, nothing, or new chunks with the
// same vote.Mark.
func AppendKept(to []chunks.Meta, c chunks.Meta, times tombstones.Intervals) ([]chunks.Meta, error) {
	switch {
	case !slices.ContainsFunc(times, func(t tombstones.Interval) bool { return c.OverlapsClosedInterval(t.Mint, t.Maxt) }):
		return append(to, c), nil
	case Covers(times, c.MinTime, c.MaxTime):
		return to, nil
	}
	if span, ok := c.Chunk.(packed.Span); ok { // the other replicas may have its chunks
		all, err := span.Chunks()
		for i := 0; i < len(all) && err == nil; i++ {
			to, err = AppendKept(to, all[i], times)
		}
		return to, err
	}
	entry := &storage.SeriesEntry{SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		return &promtsdb.DeletedIterator{Iter: c.Chunk.Iterator(nil), Intervals: times}
	}}
	kept, err := storage.ExpandChunks(storage.NewSeriesToChunkEncoder(entry).Iterator(nil))
	for i := 0; i < len(kept) && err == nil; i++ {
		kept[i], err = vote.MarkLike(kept[i], c.Chunk.Bytes())
	}
	return append(to, kept...), err
}
