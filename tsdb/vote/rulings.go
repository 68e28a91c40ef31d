package vote

import (
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// Ruling returns a chunk with the mark m and only the sample of c at time t.
func (m Mark) Ruling(c chunks.Meta, t int64, outvoted ...uint64) (chunks.Meta, error) {
	out, err := filter(c, func(at int64, _ uint64) bool { return at == t })
	if err != nil {
		return c, err
	}
	return m.Set(out[0], outvoted...)
}

// Apply returns a merge function for the parts of a series in one store. It removes the outvoted
// values and the decided ties from the parts, and passes them on to merge.
func Apply(merge storage.VerticalChunkSeriesMergeFunc) storage.VerticalChunkSeriesMergeFunc {
	return func(parts ...storage.ChunkSeries) storage.ChunkSeries {
		parts = slices.Clone(parts)
		return &storage.ChunkSeriesEntry{Lset: parts[0].Labels(), ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
			ruled, err := applyRulings(parts)
			if err != nil {
				return failedIterator{err}
			}
			return merge(ruled...).Iterator(nil)
		}}
	}
}

func applyRulings(parts []storage.ChunkSeries) (ruled []storage.ChunkSeries, err error) {
	lists, r := make([][]chunks.Meta, len(parts)), rulings{outvoted: map[int64][]uint64{}}
	for i, s := range parts {
		if lists[i], err = storage.ExpandChunks(s.Iterator(nil)); err != nil {
			return nil, err
		}
		for _, c := range lists[i] {
			if mark, outvoted := parseMark(c.Chunk.Bytes()); mark == Won {
				r.times, r.outvoted[c.MinTime] = append(r.times, c.MinTime), append(r.outvoted[c.MinTime], outvoted...)
			}
		}
	}
	slices.Sort(r.times)
	for _, list := range lists {
		var kept []chunks.Meta
		for _, c := range list {
			if kept, err = r.appendKept(kept, c); err != nil {
				return nil, err
			}
		}
		ruled = append(ruled, &storage.ChunkSeriesEntry{Lset: parts[0].Labels(), ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
			return storage.NewListChunkSeriesIterator(kept...)
		}})
	}
	return ruled, nil
}

// rulings holds the decided polls of a series.
type rulings struct {
	times    []int64 // sorted keys of outvoted
	outvoted map[int64][]uint64
}

// appendKept appends the samples of c that no ruling removes.
func (r rulings) appendKept(to []chunks.Meta, c chunks.Meta) ([]chunks.Meta, error) {
	mark := MarkOf(c.Chunk.Bytes())
	if i, _ := slices.BinarySearch(r.times, c.MinTime); i == len(r.times) || r.times[i] > c.MaxTime || mark == Won {
		return append(to, c), nil
	}
	left, err := filter(c, func(t int64, hash uint64) bool { return mark != Tied && !slices.Contains(r.outvoted[t], hash) })
	for i := 0; mark == Copy && i < len(left) && err == nil; i++ {
		left[i], err = Copy.Set(left[i])
	}
	return append(to, left...), err
}

// filter encodes the samples of c that match keep as new, unmarked chunks.
func filter(c chunks.Meta, keep func(t int64, hash uint64) bool) ([]chunks.Meta, error) {
	entry := &storage.SeriesEntry{SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
		return &filtered{Iterator: c.Chunk.Iterator(nil), keep: keep}
	}}
	return storage.ExpandChunks(storage.NewSeriesToChunkEncoder(entry).Iterator(nil))
}

// filtered skips samples only in Next, because the chunk encoder never calls Seek.
type filtered struct {
	chunkenc.Iterator
	hasher Hasher
	keep   func(t int64, hash uint64) bool
}

func (f *filtered) Next() chunkenc.ValueType {
	for {
		if kind := f.Iterator.Next(); kind == chunkenc.ValNone || f.keep(f.AtT(), f.hasher.At(f.Iterator, kind)) {
			return kind
		}
	}
}
