package ship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// An imported block loses samples to a final deletion during the import, or in a later rewrite. The loss is recorded
// first, so a crash causes at most one unnecessary copy. The block counts as imported until the deletion is
// forgotten, because another copy would lack the same samples.

// noteLosses records that deletions remove samples of imported blocks.
func (u *Uploads) noteLosses(ctx context.Context, src Source, deletions []uint64, blocks []ulid.ULID) error {
	for _, id := range deletions {
		if err := u.tagged(tagLost, id).Note(ctx, src, blocks, nil); err != nil {
			return err
		}
	}
	return nil
}

// isRestorable reports whether a block has lost samples to a deletion that no longer exists.
func (f importFacts) isRestorable(block ulid.ULID, current Deletions) bool {
	return slices.ContainsFunc(f.lost[block], func(id uint64) bool {
		return !slices.ContainsFunc(current, func(d Deletion) bool { return d.LossID() == id })
	})
}

// noteLosses records the losses of a downloaded input. They apply to all its imported sources, because a compacted
// block does not show which source had a sample.
func (t *tenantRewriter) noteLosses(ctx context.Context, in *download) error {
	if in.Owner != 0 && !in.Imported {
		return nil
	}
	filter := in.filter
	filter.records = filter.records.Overlapping(in.MinTime, in.MaxTime-1)
	found, err := filter.search(ctx, in.dir, true)
	if err != nil || len(found.samples) == 0 {
		return err
	}
	known, err := t.uploads.readRecords(ctx, in.Tenant, 0, func(name string) bool { return mayList(name, []catalogue.Block{in.Block}) })
	if err != nil && !errors.Is(err, errBadRecord) {
		return err
	}
	sources := slices.DeleteFunc(slices.Clone(in.meta.Compaction.Sources), func(id ulid.ULID) bool {
		return !known.imported[id] || known.owner[id] != t.of.Target.Incarnation
	})
	for i, id := range found.samples {
		found.samples[i] = t.of.Deletions.find(id).LossID()
	}
	return t.uploads.noteLosses(ctx, t.of.Target.Source(), found.samples, sources)
}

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
func (b ImportBlock) MatchingDeletions(ctx context.Context, all Deletions, except deleted.Set) (ids []uint64, _ error) {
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
	filter := deletionFilter{names: exported.NamesOf(b.target.Source().Labels), form: b.relabelledForm()}
	set, write := b.series(ctx, block, b.Times()), b.writtenLabels()
	for len(open) > 0 && ctx.Err() == nil && set.Next() {
		series := set.At()
		builder := write(series.Labels())
		forms := []labels.Labels{builder.Labels()}
		if filter.form != exported.Marked { // queries must guess the written names
			filter.names.Rename(builder)
			forms = filter.written(builder.Labels())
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
