package deleted

import (
	"cmp"
	"math"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"
)

// Series returns the series without their deleted samples, and omits those that have no others. It may iterate
// over a series' chunks twice.
func (s Set) Series(all storage.ChunkSeriesSet) storage.ChunkSeriesSet {
	if len(s) == 0 {
		return all
	}
	return &seriesSet{ChunkSeriesSet: all, deleted: s, mint: math.MinInt64, maxt: math.MaxInt64}
}

// seriesSet omits the series with deleted times that have no chunk left in [mint, maxt].
type seriesSet struct {
	storage.ChunkSeriesSet
	deleted    Set
	mint, maxt int64

	at  storage.ChunkSeries
	it  chunks.Iterator
	err error
}

func (s *seriesSet) Next() bool {
	for s.err == nil && s.ChunkSeriesSet.Next() {
		s.at = s.ChunkSeriesSet.At()
		times := s.deleted.Times(s.at.Labels())
		if times == nil {
			return true
		}
		if Covers(times, s.mint, s.maxt) {
			continue
		}
		s.at = series{s.at, times}
		for s.it = s.at.Iterator(s.it); s.it.Next(); {
			if c := s.it.At(); c.OverlapsClosedInterval(s.mint, s.maxt) {
				return true
			}
		}
		s.err = s.it.Err()
	}
	return false
}

func (s *seriesSet) At() storage.ChunkSeries { return s.at }
func (s *seriesSet) Err() error              { return cmp.Or(s.err, s.ChunkSeriesSet.Err()) }

type series struct {
	storage.ChunkSeries
	times tombstones.Intervals
}

func (s series) Iterator(reuse chunks.Iterator) chunks.Iterator {
	it, ok := reuse.(*keptChunks)
	if !ok {
		it = &keptChunks{}
	}
	*it = keptChunks{stored: s.ChunkSeries.Iterator(it.stored), times: s.times, kept: it.kept[:0]}
	return it
}

type keptChunks struct {
	stored chunks.Iterator
	times  tombstones.Intervals
	kept   []chunks.Meta // the remains of the current stored chunk
	at     int
	err    error
}

func (it *keptChunks) Next() bool {
	for it.at++; it.at >= len(it.kept) && it.err == nil && it.stored.Next(); it.at = 0 {
		it.kept, it.err = AppendKept(it.kept[:0], it.stored.At(), it.times)
	}
	return it.err == nil && it.at < len(it.kept)
}

func (it *keptChunks) At() chunks.Meta { return it.kept[it.at] }
func (it *keptChunks) Err() error      { return cmp.Or(it.err, it.stored.Err()) }
