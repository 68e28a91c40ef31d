package tsdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// readBack looks for refused samples, sorted, among those that are held. It returns the
// ones that are absent and may be appended out of order. All others get their outcome.
//
// Blocks are listed after the head was read: what a cut drops from the head is in a block by then.
func (e *engine) readBack(ctx context.Context, refused []deferredSample, repeat bool, out []Outcome) (absent []deferredSample, err error) {
	r := readBack{zeroes: e.settings.Load().ZeroSamples}
	missing, err := r.head(e, refused)
	if e.cfg.headRead != nil {
		e.cfg.headRead()
	}
	if err == nil && len(missing) > 0 {
		err = r.blocks(ctx, e, missing)
	}
	if err != nil {
		return nil, fmt.Errorf("read back: %w", err)
	}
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

// timeRange is the time that has to be read for some samples.
func timeRange(refused []deferredSample) (mint, maxt int64) {
	mint, maxt = refused[0].t, refused[0].t
	for i := range refused {
		s := &refused[i]
		mint, maxt = min(mint, cmp.Or(s.start, s.t)), max(maxt, s.t)
	}
	return mint, maxt
}

// readBack compares samples with those that are held in one place after another.
type readBack struct {
	zeroes bool // a held sample of 0 may have been created at a start timestamp
}

// head looks in the head, where nearly all repeated samples are. It returns the series, as parts of
// refused, that have others.
func (r readBack) head(e *engine, refused []deferredSample) (missing [][]deferredSample, err error) {
	mint, maxt := timeRange(refused)
	head, err := newHeadReader(e.db, mint, maxt)
	if err != nil {
		return nil, err
	}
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
		if isMissing(group) {
			missing = append(missing, group)
		}
	}
	return missing, nil
}

// isMissing says whether some sample was not found yet.
func isMissing(group []deferredSample) bool {
	return slices.ContainsFunc(group, func(s deferredSample) bool { return !s.held })
}

// blocks looks in the blocks.
func (r readBack) blocks(ctx context.Context, e *engine, groups [][]deferredSample) (err error) {
	mint, maxt := timeRange(groups[0])
	for _, group := range groups {
		from, to := timeRange(group)
		mint, maxt = min(mint, from), max(maxt, to)
	}
	blocks, head, err := e.openParts(mint, maxt)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeAll(append(blocks, head))) }()
	if len(blocks) == 0 {
		return nil
	}
	for _, group := range groups {
		want, ok := keepLabels(group[0].labels)
		if !ok {
			continue
		}
		var matchers []*labels.Matcher
		want.Range(func(l labels.Label) {
			matchers = append(matchers, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value))
		})
		for _, q := range blocks {
			it, err := findSeries(ctx, q, want, matchers, group)
			if err == nil {
				err = r.compare(group, it)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// compare notes what held samples of their series say about some samples. it is nil if there are
// none.
func (r readBack) compare(group []deferredSample, it chunkenc.Iterator) error {
	if it == nil {
		return nil
	}
	for k := range group {
		s := &group[k]
		s.checkStart(it)
		at := it.Seek(s.t)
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

// findSeries gives an iterator over a block's samples of the series with exactly these labels, in
// the time of group; nil if there are none.
func findSeries(ctx context.Context, q storage.ChunkQuerier, want labels.Labels, matchers []*labels.Matcher, group []deferredSample) (chunkenc.Iterator, error) {
	mint, maxt := timeRange(group)
	set := q.Select(ctx, false, &storage.SelectHints{Start: mint, End: maxt, DisableTrimming: true}, matchers...)
	for set.Next() {
		// The matchers also select series with more labels.
		if !labels.Equal(set.At().Labels(), want) {
			continue
		}
		all, err := storage.ExpandChunks(set.At().Iterator(nil))
		if err != nil {
			return nil, err
		}
		var samples []chunkenc.Iterator
		for _, c := range all {
			samples = append(samples, c.Chunk.Iterator(nil))
		}
		return chain(samples), nil
	}
	return nil, set.Err()
}

// chain reads several iterators as one; nil if there are none.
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
