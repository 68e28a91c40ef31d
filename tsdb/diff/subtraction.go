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
	both       []chunks.Meta                // scratch space for findConflicts

	ours, theirs []chunks.Meta
	held         values // this replica's samples; read only if another replica's chunk must be decoded
	heldRead     bool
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

// load sorts the chunks of both series, and drops remote chunks that are identical to another local
// or remote chunk.
func (s *subtraction) load(ours, theirs storage.ChunkSeries) (err error) {
	if s.theirs, err = appendChunks(s.theirs[:0], theirs, s.in); err != nil {
		return err
	}
	s.ours, s.heldRead = s.ours[:0], false
	if ours != nil && len(s.theirs) > 0 {
		s.ours, err = appendChunks(s.ours, ours, s.in)
	}
	if err == nil && s.onConflict != nil {
		err = s.findConflicts(theirs)
	}
	s.theirs = slices.DeleteFunc(s.theirs, func(c chunks.Meta) bool {
		_, held := slices.BinarySearchFunc(s.ours, c, compareChunks)
		return held
	})
	return err
}

// findConflicts reports the timestamps that have several values in the loaded chunks.
func (s *subtraction) findConflicts(series storage.ChunkSeries) error {
	s.both = append(append(s.both[:0], s.ours...), s.theirs...)
	if err := s.held.read(overlapping(s.both), s.in); err != nil {
		return err
	}
	for group := range s.held.conflicts {
		s.onConflict(series.Labels().Hash(), group[0].t)
	}
	return nil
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
	if !s.heldRead {
		if err := s.held.read(s.ours, s.in); err != nil {
			return nil, err
		}
		s.heldRead = true
	}
	left := &missingIterator{s.merge(theirs), s.in, s.held.all}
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
	held []sample // the samples that this replica already has, in ascending order
}

func (l *missingIterator) Next() chunkenc.ValueType {
	for {
		kind := l.Iterator.Next()
		if kind == chunkenc.ValNone {
			return kind
		}
		t := l.AtT()
		for len(l.held) > 0 && l.held[0].t < t {
			l.held = l.held[1:]
		}
		if l.in.Has(MinuteOf(t)) && (len(l.held) == 0 || l.held[0].t != t) {
			return kind
		}
	}
}
