package tsdb

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/seriestable"
)

// blockSearch looks up series in blocks by their exact labels.
type blockSearch struct {
	groups     [][]deferredSample // each group has the wanted times of one series
	keys       []seriestable.Key  // one per group, once a table needs them
	mint, maxt int64
	visit      func(group int, it chunkenc.Iterator) error
}

// searchBlocks calls visit for each group of samples and each block that has chunks of the group's series in its
// time range. It may repeat a call. The caller holds the writing lock.
func (e *engine) searchBlocks(ctx context.Context, groups [][]deferredSample, visit func(group int, it chunkenc.Iterator) error) (err error) {
	if len(groups) == 0 {
		return nil
	}
	s := blockSearch{groups: groups, visit: visit}
	s.mint, s.maxt = timeRange(groups[0])
	for _, group := range groups {
		from, to := timeRange(group)
		s.mint, s.maxt = min(s.mint, from), max(s.maxt, to)
	}
	blocks, head, err := e.openParts(s.mint, s.maxt)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeAll(append(blocks, head))) }()
	for _, q := range blocks {
		if block := plainBlock(q); block != nil && s.byTable(ctx, e.cfg, block) {
			continue
		}
		if err := s.byPostings(ctx, q); err != nil {
			return err
		}
	}
	return nil
}

// byTable searches a block through its series table. It returns false if the block must be searched through its
// postings instead, which also reports any damage.
func (s *blockSearch) byTable(ctx context.Context, cfg *Config, block *promtsdb.Block) bool {
	tables := &cfg.Blocks.tables
	b := tables.take(block.Dir())
	defer tables.put(block.Dir(), b)
	if s.maxt < b.mint || b.maxt < s.mint {
		return true
	}
	if !tables.prepare(ctx, b, block, len(s.groups), cfg.series.Load()) {
		return false
	}
	return s.visitChunks(block, b.table) == nil
}

func (s *blockSearch) visitChunks(block *promtsdb.Block, table *seriestable.Table) error {
	reader, err := block.Chunks()
	if err != nil {
		return err
	}
	defer reader.Close()
	for _, group := range s.groups[len(s.keys):] {
		s.keys = append(s.keys, seriestable.KeyOf(group[0].labels))
	}
	var refs []chunks.ChunkRef
	var its []chunkenc.Iterator
	for k, group := range s.groups {
		mint, maxt := timeRange(group)
		if refs, err = table.Chunks(refs, s.keys[k], mint, maxt); err != nil {
			return err
		}
		if len(refs) == 0 {
			continue
		}
		for i, ref := range refs {
			chunk, _, err := reader.ChunkOrIterable(chunks.Meta{Ref: ref})
			if err != nil {
				return err
			}
			if i == len(its) {
				its = append(its, nil)
			}
			its[i] = chunk.Iterator(its[i])
		}
		if err := s.visit(k, chain(its[:len(refs)])); err != nil {
			return err
		}
	}
	return nil
}

func (s *blockSearch) byPostings(ctx context.Context, q storage.ChunkQuerier) error {
	for k, group := range s.groups {
		it, err := findSeries(ctx, q, group)
		if it != nil {
			err = s.visit(k, it)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// findSeries returns an iterator over a block's samples of the group's series, in the time range of
// the group. It returns nil if there are none.
func findSeries(ctx context.Context, q storage.ChunkQuerier, group []deferredSample) (chunkenc.Iterator, error) {
	want := viewString(group[0].labels)
	var matchers []*labels.Matcher
	want.Range(func(l labels.Label) {
		matchers = append(matchers, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value))
	})
	mint, maxt := timeRange(group)
	set := q.Select(ctx, false, &storage.SelectHints{Start: mint, End: maxt, DisableTrimming: true}, matchers...)
	for set.Next() {
		// The matchers also select series that have additional labels.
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
