package diff

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// Merge returns an iterator over possibly overlapping chunks that yields one sample per timestamp.
type Merge func([]chunks.Meta) chunkenc.Iterator

// A subtraction finds the samples that another replica has and this replica does not, one series at
// a time, reusing its buffers.
type subtraction struct {
	in         Minutes
	merge      Merge
	onConflict func(series uint64, t int64) // see Missing.OnConflict; may be nil

	ours, theirs []chunks.Meta

	// The following fields describe only the chunks that overlap another.
	overlaps []chunks.Meta // the Ref is 0 for a local chunk, and otherwise one more than the index in theirs
	decoded  values
	held     timestamps // of the local chunks

	redundant []bool // for each remote chunk, whether all its timestamps are held
}

// missing returns the samples that the remote series has and the local series does not, as
// sorted, non-overlapping chunks. The local series may be nil. A chunk is copied without decoding if
// it lies within the one-minute intervals being compared and overlaps no other chunk.
func (s *subtraction) missing(ours, theirs storage.ChunkSeries) (out []chunks.Meta, err error) {
	if err := s.load(ours, theirs); err != nil {
		return nil, err
	}
	pending := 0 // index of the first remote chunk that has not been processed
	nextOurs, oursEnd, theirsEnd := 0, int64(math.MinInt64), int64(math.MinInt64)
	for i, c := range s.theirs {
		alone := theirsEnd < c.MinTime && (i+1 == len(s.theirs) || c.MaxTime < s.theirs[i+1].MinTime)
		theirsEnd = max(theirsEnd, c.MaxTime)
		if !alone || !s.in.covers(c.MinTime, c.MaxTime) {
			continue
		}
		for ; nextOurs < len(s.ours) && s.ours[nextOurs].MinTime <= c.MaxTime; nextOurs++ {
			oursEnd = max(oursEnd, s.ours[nextOurs].MaxTime)
		}
		if oursEnd >= c.MinTime {
			continue
		}
		if out, err = s.appendMerged(out, s.theirs[pending:i]); err != nil {
			return nil, err
		}
		out, pending = append(out, c), i+1
	}
	return s.appendMerged(out, s.theirs[pending:])
}

// load sorts the chunks of both series, reports conflicts, and drops the remote chunks that have no missing sample.
func (s *subtraction) load(ours, theirs storage.ChunkSeries) (err error) {
	if s.theirs, err = appendChunks(s.theirs[:0], theirs, s.in); err != nil {
		return err
	}
	s.ours = s.ours[:0]
	if ours != nil && len(s.theirs) > 0 {
		if s.ours, err = appendChunks(s.ours, ours, s.in); err != nil {
			return err
		}
	}
	s.theirs = slices.DeleteFunc(s.theirs, func(c chunks.Meta) bool {
		_, held := slices.BinarySearchFunc(s.ours, c, compareChunks)
		return held
	})
	if err := s.decodeOverlaps(); err != nil {
		return err
	}
	if s.onConflict != nil {
		for group := range s.decoded.conflicts {
			s.onConflict(theirs.Labels().Hash(), group[0].t)
		}
	}
	s.dropRedundant()
	return nil
}

// decodeOverlaps reads the samples of the chunks that overlap another.
func (s *subtraction) decodeOverlaps() error {
	all := append(append(s.overlaps[:0], s.ours...), s.theirs...)
	for i := range all {
		all[i].Ref = chunks.ChunkRef(max(i+1-len(s.ours), 0))
	}
	s.overlaps = overlapping(all)
	// With the local chunks first, the samples usually form only two sorted runs.
	slices.SortStableFunc(s.overlaps, func(a, b chunks.Meta) int { return cmp.Compare(a.Ref, b.Ref) })
	if err := s.decoded.read(s.overlaps, s.in); err != nil {
		return err
	}
	s.held = s.held[:0]
	for _, one := range s.decoded.all {
		if s.overlaps[one.chunk].Ref == 0 {
			s.held = append(s.held, one.t)
		}
	}
	return nil
}

// dropRedundant drops the decoded remote chunks whose timestamps are all held. After a slot has moved, its replicas
// have the same samples in chunks with different boundaries.
func (s *subtraction) dropRedundant() {
	s.redundant = append(s.redundant[:0], make([]bool, len(s.theirs))...)
	for _, c := range s.overlaps {
		if c.Ref != 0 {
			s.redundant[c.Ref-1] = true
		}
	}
	held := s.held
	for _, one := range s.decoded.all {
		if !held.seek(one.t) {
			s.redundant[s.overlaps[one.chunk].Ref-1] = false
		}
	}
	kept := s.theirs[:0]
	for i, c := range s.theirs {
		if !s.redundant[i] {
			kept = append(kept, c)
		}
	}
	s.theirs = kept
}

// timestamps is an ascending list.
type timestamps []int64

// seek drops the timestamps before t, and reports whether the list has t.
func (l *timestamps) seek(t int64) bool {
	rest := *l
	for len(rest) > 0 && rest[0] < t {
		rest = rest[1:]
	}
	*l = rest
	return len(rest) > 0 && rest[0] == t
}

// appendChunks appends a series' chunks that overlap the given one-minute intervals, sorted and
// deduplicated.
func appendChunks(all []chunks.Meta, s storage.ChunkSeries, in Minutes) ([]chunks.Meta, error) {
	it := s.Iterator(nil)
	for it.Next() {
		if c := it.At(); in.touches(c.MinTime, c.MaxTime) && c.Chunk.NumSamples() > 0 {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, compareChunks)
	return slices.CompactFunc(all, func(a, b chunks.Meta) bool { return compareChunks(a, b) == 0 }), it.Err()
}

func compareChunks(a, b chunks.Meta) int {
	if c := cmp.Or(cmp.Compare(a.MinTime, b.MinTime), cmp.Compare(a.MaxTime, b.MaxTime)); c != 0 {
		return c
	}
	return cmp.Or(cmp.Compare(a.Chunk.Encoding(), b.Chunk.Encoding()), bytes.Compare(a.Chunk.Bytes(), b.Chunk.Bytes()))
}

// appendMerged decodes the given remote chunks, and appends new chunks with the samples that the
// local series is missing.
func (s *subtraction) appendMerged(out, theirs []chunks.Meta) ([]chunks.Meta, error) {
	if len(theirs) == 0 {
		return out, nil
	}
	left := &missingIterator{s.merge(theirs), s.in, s.held}
	entry := &storage.SeriesEntry{SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator { return left }}
	merged, err := storage.ExpandChunks(storage.NewSeriesToChunkEncoder(entry).Iterator(nil))
	return append(out, merged...), err
}

// missingIterator filters an iterator to the samples that lie in the given one-minute intervals and
// whose timestamps are not stored locally. Only Next filters, because the chunk encoder never calls
// Seek.
type missingIterator struct {
	chunkenc.Iterator
	in   Minutes
	held timestamps // of the samples that this replica already has
}

func (l *missingIterator) Next() chunkenc.ValueType {
	for {
		kind := l.Iterator.Next()
		if kind == chunkenc.ValNone {
			return kind
		}
		if t := l.AtT(); l.in.Has(MinuteOf(t)) && !l.held.seek(t) {
			return kind
		}
	}
}
