package diff

import (
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// The points type reads the sample timestamps of one series at a time, reusing its buffers.
type points struct {
	// The all field holds the sorted, deduplicated timestamps of the current series within the requested
	// one-minute intervals.
	all []int64
	it  chunkenc.Iterator
}

// read collects the timestamps from a series' chunks, which may overlap.
func (p *points) read(series []chunks.Meta, in Minutes) error {
	all, ordered := p.all[:0], true
	for _, c := range series {
		it := c.Chunk.Iterator(p.it)
		for it.Next() != chunkenc.ValNone {
			if t := it.AtT(); in.Has(MinuteOf(t)) {
				ordered = ordered && (len(all) == 0 || all[len(all)-1] < t)
				all = append(all, t)
			}
		}
		if p.it = it; it.Err() != nil {
			return it.Err()
		}
	}
	if !ordered {
		slices.Sort(all)
		all = slices.Compact(all)
	}
	p.all = all
	return nil
}
