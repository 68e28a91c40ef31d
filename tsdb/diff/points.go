package diff

import (
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// point is a sample; of a histogram only the time.
type point struct {
	t int64
	v float64
}

// points reads one series after the other, whose chunks may overlap.
type points struct {
	// all are the samples in some minutes, ascending, with one for each time.
	all []point
	// chunks are those that were read, and floats says that they have nothing else.
	chunks []chunkenc.Chunk
	floats bool

	run, spare []point // run ascends, and is not in all yet
	it         chunkenc.Iterator
}

// read reads a series, which may be nil.
func (p *points) read(s storage.ChunkSeries, in Minutes) error {
	p.all, p.run, p.chunks, p.floats = p.all[:0], p.run[:0], p.chunks[:0], true
	if s == nil {
		return nil
	}
	each := s.Iterator(nil)
	for each.Next() {
		if c := each.At(); in.touches(c.MinTime, c.MaxTime) {
			if err := p.add(c.Chunk, in); err != nil {
				return err
			}
		}
	}
	p.endRun()
	return each.Err()
}

func (p *points) add(c chunkenc.Chunk, in Minutes) error {
	floats := c.Encoding() == chunkenc.EncXOR
	p.chunks, p.floats, p.it = append(p.chunks, c), p.floats && floats, c.Iterator(p.it)
	for p.it.Next() != chunkenc.ValNone {
		var s point
		if floats {
			s.t, s.v = p.it.At()
		} else {
			s.t = p.it.AtT()
		}
		if !in.Has(MinuteOf(s.t)) {
			continue
		}
		if n := len(p.run); n > 0 && s.t <= p.run[n-1].t {
			p.endRun()
		}
		p.run = append(p.run, s)
	}
	return p.it.Err()
}

// endRun merges run into all. Of two samples at one time the first one stays.
func (p *points) endRun() {
	out, a, b := p.spare[:0], p.all, p.run
	for len(a) > 0 && len(b) > 0 {
		switch {
		case a[0].t < b[0].t:
			out, a = append(out, a[0]), a[1:]
		case a[0].t > b[0].t:
			out, b = append(out, b[0]), b[1:]
		default:
			b = b[1:]
		}
	}
	p.all, p.spare, p.run = append(append(out, a...), b...), p.all, p.run[:0]
}

// drop takes out the samples at the times of others, which ascend.
func (p *points) drop(others []point) {
	left := p.all[:0]
	for _, s := range p.all {
		for len(others) > 0 && others[0].t < s.t {
			others = others[1:]
		}
		if len(others) == 0 || others[0].t != s.t {
			left = append(left, s)
		}
	}
	p.all = left
}
