package layout

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Remains describes the deleted data that a block may contain. The lists hold IDs of deletions.
type Remains struct {
	Samples []uint64
	// Symbols lists the deletions whose label strings the index may have without a series. A block that is
	// cut from a head has all strings of that head, and compactions keep them.
	Symbols []uint64
	// Erasable is true if a rewrite removes anything. See DeletionFilter.Written for the other case.
	Erasable bool
	// guessed is true if a chunk that spans a deleted range was counted without being read.
	guessed bool
}

// IsEmpty reports whether the search has found nothing.
func (r Remains) IsEmpty() bool { return len(r.Samples)+len(r.Symbols) == 0 }

// Search finds the remains in the block in dir. It needs only the index, unless readChunks is true.
func (f DeletionFilter) Search(ctx context.Context, dir string, readChunks bool) (Remains, error) {
	if len(f.Records) == 0 {
		return Remains{}, nil
	}
	ix, err := blockdir.OpenIndex(dir)
	if err != nil {
		return Remains{}, err
	}
	defer ix.Close()
	s := blockSearch{DeletionFilter: f, index: ix}
	if readChunks {
		if s.chunks, err = chunks.NewDirReader(filepath.Join(dir, ChunksName), nil); err != nil {
			return Remains{}, err
		}
		defer s.chunks.Close()
	}
	err = cmp.Or(s.searchSeries(ctx), s.searchSymbols(ctx))
	return s.found, cmp.Or(err, s.chunkErr)
}

type blockSearch struct {
	DeletionFilter
	index    promtsdb.IndexReader
	chunks   *chunks.Reader // may be nil
	found    Remains
	chunkErr error
}

func (s *blockSearch) searchSeries(ctx context.Context) error {
	name, value := index.AllPostingsKey()
	all, err := s.index.Postings(ctx, name, value)
	if err != nil {
		return err
	}
	var metas []chunks.Meta
	builder := labels.NewScratchBuilder(0)
	hasSample := func(in tombstones.Interval) bool {
		return slices.ContainsFunc(metas, func(m chunks.Meta) bool { return s.hasSample(m, in) })
	}
	for all.Next() {
		if err := cmp.Or(ctx.Err(), s.index.Series(all.At(), &builder, &metas)); err != nil {
			return err
		}
		ls := builder.Labels()
		forms := s.Written(ls)
		for _, r := range s.Records {
			if !slices.Contains(s.found.Samples, r.ID) && slices.ContainsFunc(forms, r.Matches) && hasSample(tombstones.Interval{Mint: r.MinTime, Maxt: r.MaxTime}) {
				s.found.Samples = append(s.found.Samples, r.ID)
			}
		}
		if !s.found.Erasable && len(s.found.Samples) > 0 {
			s.found.Erasable = slices.ContainsFunc(s.Times(ls), hasSample)
		}
	}
	return all.Err()
}

func (s *blockSearch) hasSample(m chunks.Meta, in tombstones.Interval) bool {
	switch {
	case !m.OverlapsClosedInterval(in.Mint, in.Maxt):
		return false
	case in.InBounds(m.MinTime) || in.InBounds(m.MaxTime):
		return true
	case s.chunks == nil:
		s.found.guessed = true
		return true
	}
	c, _, err := s.chunks.ChunkOrIterable(m)
	if err != nil {
		s.chunkErr = err
		return true
	}
	it := c.Iterator(nil)
	found := it.Seek(in.Mint) != chunkenc.ValNone && it.AtT() <= in.Maxt
	s.chunkErr = cmp.Or(s.chunkErr, it.Err())
	return found
}

// searchSymbols finds the deletions for which the symbol table can form a matching series, if it has any
// unused string. That string need not match: a selector names only some labels of the deleted series.
func (s *blockSearch) searchSymbols(ctx context.Context) error {
	records := s.Records.WithoutExpiries()
	if len(records) == 0 {
		return nil
	}
	used := map[string]bool{"": true}
	names, err := s.index.LabelNames(ctx)
	for i := 0; i < len(names) && err == nil; i++ {
		var values []string
		values, err = s.index.LabelValues(ctx, names[i], nil)
		for _, text := range append(values, names[i]) {
			used[text] = true
		}
	}
	hasSymbol := func(matches func(string) bool) bool {
		all := s.index.Symbols()
		for all.Next() {
			if matches(all.At()) {
				return true
			}
		}
		err = cmp.Or(err, all.Err())
		return false
	}
	if err != nil || !hasSymbol(func(text string) bool { return !used[text] }) {
		return err
	}
	for _, r := range records {
		if !slices.ContainsFunc(r.Matchers, func(m *labels.Matcher) bool {
			isName := func(text string) bool { return text == m.Name || slices.Contains(s.Names, m.Name) }
			return !m.Matches(s.extra.Get(m.Name)) && (!hasSymbol(isName) || !hasSymbol(m.Matches))
		}) {
			s.found.Symbols, s.found.Erasable = append(s.found.Symbols, r.ID), true
		}
	}
	return err
}
