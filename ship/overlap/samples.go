package overlap

import (
	"cmp"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// span is an inclusive time range in milliseconds.
type span = tombstones.Interval

func intersects(a, b span) bool { return a.Mint <= b.Maxt && b.Mint <= a.Maxt }

func union(a, b span) span { return span{Mint: min(a.Mint, b.Mint), Maxt: max(a.Maxt, b.Maxt)} }

// sample is a timestamp with the bits of a float, or with the hash of a histogram.
type sample struct {
	t     int64
	value uint64
}

func (s sample) isStale() bool { return s.value == value.StaleNaN }

// samples are sorted by time.
type samples []sample

// asFloats makes a histogram's hash independent of whether its counts are stored as integers.
func asFloats(kind chunkenc.ValueType) chunkenc.ValueType {
	if kind == chunkenc.ValHistogram {
		return chunkenc.ValFloatHistogram
	}
	return kind
}

func decode(metas []chunks.Meta, within span) (samples, error) {
	var out samples
	var hasher vote.Hasher
	var it chunkenc.Iterator
	for _, m := range metas {
		out = slices.Grow(out, m.Chunk.NumSamples())
		it = m.Chunk.Iterator(it)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			if within.InBounds(it.AtT()) {
				out = append(out, sample{it.AtT(), hasher.At(it, asFloats(kind))})
			}
		}
		if it.Err() != nil {
			return nil, it.Err()
		}
	}
	return out.sorted(), nil
}

func without(metas []chunks.Meta, times tombstones.Intervals) (kept []chunks.Meta, err error) {
	for i := 0; i < len(metas) && err == nil; i++ {
		kept, err = deleted.AppendKept(kept, metas[i], times)
	}
	return kept, err
}

// sorted sorts in place, and keeps one sample per timestamp.
func (s samples) sorted() samples {
	slices.SortFunc(s, func(a, b sample) int { return cmp.Compare(a.t, b.t) })
	return slices.CompactFunc(s, func(a, b sample) bool { return a.t == b.t })
}

func (s samples) withoutStale() samples {
	if !slices.ContainsFunc(s, sample.isStale) {
		return s
	}
	return slices.DeleteFunc(slices.Clone(s), sample.isStale)
}

func (s samples) span() span { return span{Mint: s[0].t, Maxt: s[len(s)-1].t} }

func (s samples) within(times span) samples {
	first, _ := s.search(times.Mint)
	end, _ := s.search(times.Maxt + 1)
	return s[first:end]
}

func (s samples) search(t int64) (int, bool) {
	return slices.BinarySearchFunc(s, t, func(a sample, t int64) int { return cmp.Compare(a.t, t) })
}

const (
	// maxInterval is PromQL's default lookback. A longer distance between samples is a gap.
	maxInterval = 5 * 60_000
	// usualInterval is assumed for lone samples.
	usualInterval = 60_000
	noInterval    = math.MaxInt64
)

// interval returns the scrape interval around position i, or noInterval.
func (s samples) interval(i int) int64 {
	least := int64(noInterval)
	for j := max(i-1, 1); j <= i+1 && j < len(s); j++ {
		least = min(least, s[j].t-s[j-1].t)
	}
	if least > maxInterval*11/10 { // allows for jitter
		return noInterval
	}
	return least
}

// covers reports whether s has a sample for the scrape that another server made at time t: either within half an
// interval, or on both sides with no scrape missing between them. Neither argument may have stale markers.
func (s samples) covers(t int64, other samples) bool {
	next, found := s.search(t)
	if found || len(s) == 0 {
		return found
	}
	at, _ := other.search(t)
	ours, theirs := s.interval(next), other.interval(at)
	short, long := min(ours, theirs), max(ours, theirs)
	if short == noInterval {
		short = usualInterval
	}
	if long == noInterval || len(s) < 3 || len(other) < 3 { // the distance of two samples may be a gap
		long = short
	}
	hasBefore, hasAfter := next > 0, next < len(s)
	return hasBefore && t-s[next-1].t <= short/2 ||
		hasAfter && s[next].t-t < short/2 ||
		hasBefore && hasAfter && s[next].t-s[next-1].t <= long*3/2
}

// fill returns the samples of more for which s has none, and the times of the others.
func (s samples) fill(more samples) (kept samples, omitted tombstones.Intervals) {
	ours, theirs := s.withoutStale(), more.withoutStale()
	inRun := false
	for _, one := range more {
		_, taken := s.search(one.t)
		taken = taken || ours.covers(one.t, theirs)
		switch {
		case !taken:
			kept = append(kept, one)
		case inRun:
			omitted[len(omitted)-1].Maxt = one.t
		default:
			omitted = append(omitted, span{Mint: one.t, Maxt: one.t})
		}
		inRun = taken
	}
	return kept, omitted
}

// withEdges adds the first and last samples of another server if s has the same round of scrapes, and the other server
// does not continue on that side. A change of server for one sample fills no gap, but can look like a counter reset.
func (s samples) withEdges(other samples, continuesBefore, continuesAfter bool) samples {
	ours, theirs := s.withoutStale(), other.withoutStale()
	if len(ours) < 2 || len(theirs) < 2 {
		return s
	}
	times, last := ours.span(), len(theirs)-1
	isBetween := func(t int64, a, b sample) bool {
		return a.t < t && t < b.t && b.t-a.t <= min(ours.interval(1), maxInterval)*3/2
	}
	before := !continuesBefore && isBetween(times.Mint, theirs[0], theirs[1])
	if !continuesAfter && isBetween(times.Maxt, theirs[last-1], theirs[last]) {
		s = append(s, theirs[last])
	}
	if before {
		s = append(s, theirs[0])
	}
	return s.sorted()
}

// relation counts how the samples of a series relate to those of another.
type relation struct {
	equal, conflicting int  // at the same timestamp
	between            int  // at another timestamp, where the other series has no gap
	hidden             bool // whether a stale marker of either series hides a value of the other
	varies             bool // whether the equal samples have several values
	times              span // of the other series
}

func (r relation) overlaps() bool { return r.equal+r.conflicting+r.between > 0 || r.hidden }

func (r relation) isCopy() bool { return r.equal > 0 && r.conflicting+r.between == 0 }

// relate compares two series without stale markers.
func relate(own, other samples) (r relation) {
	if len(own) == 0 || len(other) == 0 {
		return r
	}
	r.times = other.span()
	var last uint64
	j, _ := other.search(own[0].t)
	for _, s := range own.within(r.times) {
		for j < len(other) && other[j].t < s.t {
			j++
		}
		switch {
		case j == len(other) || other[j].t != s.t:
			if r.times.InBounds(s.t) && other.covers(s.t, own) {
				r.between++
			}
		case other[j] == s:
			r.varies = r.varies || r.equal > 0 && s.value != last
			last = s.value
			r.equal++
		default:
			r.conflicting++
		}
	}
	first, _ := other.search(own[0].t)
	end, _ := other.search(own[len(own)-1].t + 1)
	if r.equal+r.conflicting == end-first { // the other series is an incomplete copy
		r.between = 0
	}
	return r
}

// withMarkers extends the relation of two series by their stale markers.
func (r relation) withMarkers(own, other samples) relation {
	r.hidden = own.hides(other) || other.hides(own)
	if r.hidden {
		r.times = other.span()
	}
	return r
}

// hides reports whether a stale marker of s lies on a value of another series, or between a value and the next sample.
func (s samples) hides(other samples) bool {
	return len(other) > 0 && slices.ContainsFunc(s.within(other.span()), func(marker sample) bool {
		if !marker.isStale() {
			return false
		}
		next, found := other.search(marker.t)
		if found {
			return !other[next].isStale()
		}
		return next > 0 && next < len(other) && !other[next-1].isStale() && marker.t-other[next-1].t < maxInterval
	})
}
