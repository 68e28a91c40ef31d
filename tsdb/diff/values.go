package diff

import (
	"math"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/vote"
)

// sample is a timestamp, the hash of a value (see vote.Hasher) and the index of its chunk.
type sample struct {
	t     int64
	value uint64
	chunk int
}

func (s sample) before(other sample) bool {
	return s.t < other.t || (s.t == other.t && s.value < other.value)
}

// values reads the samples of one series at a time, reusing its buffers.
type values struct {
	all    []sample // sorted by time and value, with an entry for each chunk that has the sample
	spare  []sample // scratch space for sort
	it     chunkenc.Iterator
	hasher vote.Hasher
}

// read collects the samples in the given minutes from a series' chunks, which may overlap.
func (p *values) read(series []chunks.Meta, in Minutes) error {
	all, ordered := p.all[:0], true
	for i, c := range series {
		it := c.Chunk.Iterator(p.it)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			if t := it.AtT(); in.Has(MinuteOf(t)) {
				ordered = ordered && (len(all) == 0 || all[len(all)-1].t < t)
				all = append(all, sample{t, p.hasher.At(it, kind), i})
			}
		}
		p.it = it
		if it.Err() != nil {
			return it.Err()
		}
	}
	p.all = all
	if !ordered {
		p.sort()
	}
	return nil
}

// sort merges adjacent sorted runs until one is left. There are few runs, because each chunk is sorted.
func (p *values) sort() {
	for len(sortedPrefix(p.all)) < len(p.all) {
		merged := p.spare[:0]
		for rest := p.all; len(rest) > 0; {
			a := sortedPrefix(rest)
			b := sortedPrefix(rest[len(a):])
			merged = appendInOrder(merged, a, b)
			rest = rest[len(a)+len(b):]
		}
		p.all, p.spare = merged, p.all
	}
}

func sortedPrefix(all []sample) []sample {
	for n := 1; n < len(all); n++ {
		if all[n].before(all[n-1]) {
			return all[:n]
		}
	}
	return all
}

// appendInOrder appends the samples of two sorted lists.
func appendInOrder(out, a, b []sample) []sample {
	for len(a) > 0 && len(b) > 0 {
		if b[0].before(a[0]) {
			a, b = b, a
		}
		out = append(out, a[0])
		a = a[1:]
	}
	return append(append(out, a...), b...)
}

// conflicts iterates over the samples of each timestamp that has several values.
func (p *values) conflicts(yield func([]sample) bool) {
	for rest := p.all; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].t == rest[0].t {
			n++
		}
		if rest[0].value != rest[n-1].value && !yield(rest[:n]) {
			return
		}
		rest = rest[n:]
	}
}

// overlapping sorts chunks in place, and returns the distinct chunks that overlap another. Only
// these chunks can have conflicting values.
func overlapping(all []chunks.Meta) []chunks.Meta {
	slices.SortFunc(all, compareChunks)
	all = slices.CompactFunc(all, func(a, b chunks.Meta) bool { return compareChunks(a, b) == 0 })
	out, end := all[:0], int64(math.MinInt64)
	for i, c := range all {
		if c.MinTime <= end || i+1 < len(all) && all[i+1].MinTime <= c.MaxTime {
			out = append(out, c)
		}
		end = max(end, c.MaxTime)
	}
	return out
}
