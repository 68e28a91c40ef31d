package tsdb

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// readBack looks up refused samples, which must be sorted, in the head and the blocks. It returns
// the samples that are absent and may be appended out of order, and sets the outcome of all other
// samples. The result overwrites the refused samples.
//
// The blocks are listed after the head is read, so samples that a compaction truncates from the
// head are already in a listed block.
func (e *engine) readBack(ctx context.Context, refused []deferredSample, repeat bool, out []Outcome) (absent []deferredSample, err error) {
	r := readBack{zeroes: e.settings.Load().ZeroSamples}
	missing, err := r.head(e, refused)
	if e.cfg.headRead != nil {
		e.cfg.headRead()
	}
	if err == nil {
		err = e.searchBlocks(ctx, missing, func(k int, it chunkenc.Iterator) error { return r.compare(missing[k], it) })
	}
	if err != nil {
		return nil, fmt.Errorf("read back: %w", err)
	}
	absent = refused[:0]
	for _, s := range refused {
		if !s.startIsNew {
			s.start = 0
		}
		switch {
		case s.held:
			out[s.i] = Stored
		case s.newest, s.differs && (repeat || s.fetched):
			out[s.i] = s.outcome()
		default:
			absent = append(absent, s)
		}
	}
	return absent, nil
}

// timeRange returns the time range that must be read to check the given samples, including their
// start timestamps.
func timeRange(refused []deferredSample) (mint, maxt int64) {
	mint, maxt = refused[0].t, refused[0].t
	for i := range refused {
		s := &refused[i]
		mint, maxt = min(mint, cmp.Or(s.start, s.t)), max(maxt, s.t)
	}
	return mint, maxt
}

// readBack compares refused samples with stored samples, first in the head and then in the blocks.
type readBack struct {
	zeroes bool // whether a stored zero may be a synthetic start-timestamp sample
}

// head looks up refused samples in the head, where nearly all retried samples are found.
// It returns the samples of each series for which some were not found.
func (r readBack) head(e *engine, refused []deferredSample) (missing [][]deferredSample, err error) {
	mint, maxt := timeRange(refused)
	head, err := newHeadReader(e.db, mint, maxt)
	if err != nil {
		return nil, err
	}
	missing = make([][]deferredSample, 0, len(refused))
	for len(refused) > 0 {
		n := 1
		for n < len(refused) && refused[n].compareSeries(&refused[0]) == 0 {
			n++
		}
		group := refused[:n]
		refused = refused[n:]
		for k := range group {
			group[k].beginReadBack(group[:k])
		}
		for _, index := range head.indexes {
			if !isMissing(group) {
				break
			}
			if err := r.compare(group, head.find(index, group)); err != nil {
				return nil, err
			}
		}
		if isMissing(group) && (group[0].ref != 0 || canonical(group[0].labels)) {
			missing = append(missing, group)
		}
	}
	return missing, nil
}

// isMissing reports whether any sample of the group has not been found yet.
func isMissing(group []deferredSample) bool {
	return slices.ContainsFunc(group, func(s deferredSample) bool { return !s.held })
}

// compare checks a group of samples against an iterator over the stored samples of their series,
// and records matches and conflicts. The iterator is nil if the series has no stored samples.
func (r readBack) compare(group []deferredSample, it chunkenc.Iterator) error {
	if it == nil {
		return nil
	}
	c := cursor{Iterator: it}
	for k := range group {
		s := &group[k]
		s.checkStart(&c)
		at := c.advance(s.t)
		if at == chunkenc.ValNone || it.AtT() != s.t {
			continue
		}
		there := valueAt(it, at)
		same := s.same(there)
		s.held = s.held || same
		s.differs = s.differs || !same && (!r.zeroes || !there.isZero())
	}
	return it.Err()
}

// A cursor seeks only once, and then advances with Next, because each Seek of a chain visits all its iterators.
type cursor struct {
	chunkenc.Iterator
	hasBegun bool
	at       chunkenc.ValueType
}

// advance is like Seek.
func (c *cursor) advance(t int64) chunkenc.ValueType {
	if !c.hasBegun {
		c.hasBegun = true
		c.at = c.Seek(t)
	}
	for c.at != chunkenc.ValNone && c.AtT() < t {
		c.at = c.Next()
	}
	return c.at
}

// chain merges several iterators into one, and returns nil if there are none.
func chain(its []chunkenc.Iterator) chunkenc.Iterator {
	switch len(its) {
	case 0:
		return nil
	case 1:
		return its[0]
	default:
		return storage.ChainSampleIteratorFromIterators(nil, its)
	}
}
