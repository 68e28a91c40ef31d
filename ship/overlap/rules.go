package overlap

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/ship/importer"
)

const (
	mergedByRulesAdvice = "only one value is kept for each timestamp: change the relabel rules to keep a label that tells the series apart"
	remainingAdvice     = "import into a new tenant, or delete the old series with a selector that cannot match the new ones, because a deletion also hides imports"
)

// A ruleSurvey selects among the series that relabel rules affect, which a sample of all series would often miss.
type ruleSurvey struct {
	before, after    func(labels.Labels) labels.Labels
	seen             map[uint64]bool // by the hash of the new labels
	changed, merging *survey
}

func newRuleSurvey(b *importer.ImportBlock) *ruleSurvey {
	return &ruleSurvey{before: b.ShownWithoutRules(), after: b.Shown(), seen: map[uint64]bool{}, changed: newSurvey(0), merging: newSurvey(0)}
}

func (s *ruleSurvey) add(stored labels.Labels) {
	after := s.after(stored)
	if !labels.Equal(s.before(stored), after) {
		s.changed.add(stored)
	}
	if s.seen[after.Hash()] {
		s.merging.add(stored)
	}
	s.seen[after.Hash()] = true
}

// extend adds the selected series to a sorted selection.
func (s *ruleSurvey) extend(selection []labels.Labels) []labels.Labels {
	all := slices.Concat(selection, s.changed.selection(), s.merging.selection())
	slices.SortFunc(all, labels.Compare)
	return slices.CompactFunc(all, labels.Equal)
}

// isRelabelled reports whether rules change the series.
func (p *probe) isRelabelled() bool { return len(p.old) > 0 }

// findRemaining reports the relabelled series that the tenant has under their old labels.
func (c *comparison) findRemaining(ctx context.Context, probes []*probe, tenant source) error {
	var changed []*probe
	var olds []labels.Labels
	var selectors []selector
	for _, p := range probes {
		for _, old := range p.old {
			s := selector{}
			old.Range(func(l labels.Label) { s[l.Name] = []string{l.Value} })
			changed = append(changed, p)
			olds = append(olds, old)
			selectors = append(selectors, s)
		}
	}
	return tenant.read(ctx, selectors, c.block.Times(), func(i int, ls labels.Labels, metas []chunks.Meta) error {
		p := changed[i]
		if !labels.Equal(ls, olds[i]) {
			return nil
		}
		found, err := decode(metas, c.block.Times())
		if err == nil && len(found) > 0 {
			p.remains = true
			c.finding(p, Remaining, match{relation: relation{times: found.span()}, labels: ls}, remainingAdvice).add(ls.Hash())
		}
		return err
	})
}

// indexRelabelled indexes the block's series by their new labels, which the block's own index cannot find.
func (b *openBlock) indexRelabelled(ctx context.Context) error {
	b.relabelled = index.NewMemPostings()
	name, value := index.AllPostingsKey()
	all, err := b.index.Postings(ctx, name, value)
	if err != nil {
		return err
	}
	show := b.Shown()
	var builder labels.ScratchBuilder
	for ctx.Err() == nil && all.Next() {
		if err := b.index.Series(all.At(), &builder, nil); err != nil {
			return err
		}
		b.relabelled.Add(all.At(), show(builder.Labels()))
	}
	return all.Err()
}

// relabelledPostings is like postings for a block with relabel rules.
func (b *openBlock) relabelledPostings(ctx context.Context, s selector) (index.Postings, error) {
	if b.relabelled == nil {
		if err := b.indexRelabelled(ctx); err != nil {
			return nil, err
		}
	}
	lists := []index.Postings{b.relabelled.All()}
	for name, values := range s {
		if !slices.Contains(values, "") { // a missing label has no postings
			lists = append(lists, b.relabelled.Postings(ctx, name, values...))
		}
	}
	return index.Intersect(lists...), nil
}
