package importer

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// hasLostPart reports whether a result of Importer.Present lists a part of the block that must be imported again.
func (b ImportBlock) hasLostPart(present map[string][2]int64) bool {
	for first := range exported.Second + 1 {
		for second := range exported.Second + 1 {
			span, found := present[b.key(fmt.Sprint([2]exported.Origin{first, second}))]
			if found && span == [2]int64{} {
				return true
			}
		}
	}
	return false
}

// MatchingDeletions returns the IDs of the deletions that select a sample of the block, with its new labels. It ignores
// the samples that the expiries in except select.
func (b ImportBlock) MatchingDeletions(ctx context.Context, all layout.Deletions, except deleted.Set) (ids []uint64, _ error) {
	open, err := all.Compile()
	open = open.Overlapping(b.Times().Mint, b.Times().Maxt)
	if err != nil || len(open) == 0 {
		return nil, err
	}
	block, err := blockdir.Open(b.Dir)
	if err != nil {
		return nil, err
	}
	defer block.Close()
	filter := layout.DeletionFilter{Names: exported.NamesOf(b.target.Source().Labels), Form: b.relabelledForm()}
	set, write := b.series(ctx, block, b.Times()), b.writtenLabels()
	for len(open) > 0 && ctx.Err() == nil && set.Next() {
		series := set.At()
		builder := write(series.Labels())
		forms := []labels.Labels{builder.Labels()}
		if filter.Form != exported.Marked { // queries must guess the written names
			filter.Names.Rename(builder)
			forms = filter.Written(builder.Labels())
		}
		from := b.Times().Mint
		for _, expired := range except.Times(forms[0]) {
			from = max(from, expired.Maxt+1)
		}
		for _, r := range open {
			if slices.Contains(ids, r.ID) || !slices.ContainsFunc(forms, r.Matches) {
				continue
			}
			found, err := hasSampleBetween(series, max(r.MinTime, from), min(r.MaxTime, b.Times().Maxt))
			if err != nil {
				return nil, err
			}
			if found {
				ids = append(ids, r.ID)
			}
		}
		open = slices.DeleteFunc(open, func(r deleted.Record) bool { return slices.Contains(ids, r.ID) })
	}
	return ids, cmp.Or(ctx.Err(), set.Err())
}

func hasSampleBetween(series storage.ChunkSeries, mint, maxt int64) (bool, error) {
	all := series.Iterator(nil)
	for all.Next() {
		m := all.At()
		if !m.OverlapsClosedInterval(mint, maxt) {
			continue
		}
		it := m.Chunk.Iterator(nil)
		found := it.Seek(mint) != chunkenc.ValNone && it.AtT() <= maxt
		if found || it.Err() != nil {
			return found, it.Err()
		}
	}
	return false, all.Err()
}
