package overlap

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/ship/importer"
)

const (
	// maxOthers limits the blocks with which one block is compared.
	maxOthers = 8
	// maxMatches limits the similar series that are kept for one series and source.
	maxMatches = 16
)

// Check compares the blocks of one import.
type Check struct {
	TenantID string
	Tenant   Tenant
	HA       HA
	// FillsGaps is true if Gaps sends the blocks.
	FillsGaps bool

	earlier []*importer.ImportBlock
	report  Report
}

// LargestFirst returns the order for Check.Add, in which the selection of series is taken from the smaller block.
func LargestFirst(blocks []importer.ImportBlock) (order []*importer.ImportBlock) {
	for i := range blocks {
		order = append(order, &blocks[i])
	}
	slices.SortStableFunc(order, func(a, b *importer.ImportBlock) int { return cmp.Compare(b.Stats.NumSeries, a.Stats.NumSeries) })
	return order
}

// Add verifies a block, and compares it with the tenant and with the earlier blocks. Only the verification can fail.
func (c *Check) Add(ctx context.Context, b *importer.ImportBlock) error {
	s := newSurvey(b.Stats.NumSeries)
	rules := newRuleSurvey(b)
	err := b.Verify(ctx, func(ls labels.Labels) {
		s.add(ls)
		if b.HasRules() {
			rules.add(ls)
		}
	})
	if err != nil {
		return err
	}
	delete(s.names, b.RemovedLabel())
	one := &comparison{Check: c, block: b, survey: s, rules: rules, doubles: map[string]*double{}}
	err = one.run(ctx)
	if err != nil {
		c.report.NotCompared = "block " + b.Dir + " was not compared: " + err.Error()
	}
	c.earlier = append(c.earlier, b)
	return ctx.Err()
}

// comparison is the part of a Check for one block.
type comparison struct {
	*Check
	block   *importer.ImportBlock
	survey  *survey
	rules   *ruleSurvey
	probes  int
	doubles map[string]*double
}

// A probe is a selected series.
type probe struct {
	labels  labels.Labels
	samples samples
	marked  samples         // with the stale markers; empty unless the block has relabel rules
	old     []labels.Labels // of the selected series that the relabel rules change to labels
	remains bool            // whether the tenant has the old labels
}

// A match is a series that has a probe's labels, apart from external ones, and samples at the same times.
type match struct {
	relation
	labels labels.Labels
	block  *importer.ImportBlock // nil for the tenant
}

// others returns the earlier blocks of the same times whose external labels are the most similar.
func (c *comparison) others() (found []*importer.ImportBlock) {
	own := c.block.Times()
	distance := map[*importer.ImportBlock]int{}
	for _, b := range c.earlier {
		if !intersects(own, b.Times()) {
			continue
		}
		found = append(found, b)
		distance[b] = len(slices.DeleteFunc(differences(c.block.Added, b.Added), c.isReplica))
	}
	slices.SortStableFunc(found, func(a, b *importer.ImportBlock) int { return cmp.Compare(distance[a], distance[b]) })
	c.report.Sampled = c.report.Sampled || len(found) > maxOthers
	return found[:min(len(found), maxOthers)]
}

func (c *comparison) run(ctx context.Context) error {
	others, tenant := c.others(), newTenantSource(ctx, c.Tenant, c.block.Times())
	if len(others)+len(tenant.metrics)+len(c.addedAndStored())+c.rules.merging.series == 0 && !c.block.MayMerge() {
		return nil
	}
	blocks, err := open(append(others, c.block)...)
	defer blocks.close()
	if err != nil {
		return err
	}
	selection := c.rules.extend(c.survey.selection())
	c.report.Series += c.survey.series
	c.report.Compared += len(selection)
	c.report.Sampled = c.report.Sampled || len(selection) < c.survey.series
	perSeries := int(c.block.Stats.NumSamples/max(c.block.Stats.NumSeries, 1)) + 1
	for some := range slices.Chunk(selection, min(batchSamples/perSeries+1, batchSeries)) {
		probes, err := c.load(ctx, blocks[len(others)], some)
		for i := 0; i < len(others) && err == nil; i++ {
			err = c.compare(ctx, probes, blocks[i], others[i])
		}
		if err != nil {
			return err
		}
		tenant.giveUpAfter(inHalves(probes, func(some []*probe) error { return c.findRemaining(ctx, some, tenant) }))
		tenant.giveUpAfter(inHalves(probes, func(some []*probe) error { return c.compare(ctx, some, tenant, nil) }))
	}
	c.reportDoubles()
	return nil
}

// addedAndStored returns the added labels that some series already have.
func (c *comparison) addedAndStored() (names []string) {
	c.block.Added.Range(func(l labels.Label) {
		if c.survey.names[l.Name] {
			names = append(names, l.Name)
		}
	})
	return names
}

// load reads the samples of selected series, and reports those that get the labels of another series of the block.
func (c *comparison) load(ctx context.Context, from source, stored []labels.Labels) (probes []*probe, _ error) {
	show := c.block.Shown()
	byLabels := map[string]*probe{}
	for _, ls := range stored {
		shown := show(ls)
		key := string(shown.Bytes(nil))
		if byLabels[key] == nil {
			c.probes++
			byLabels[key] = &probe{labels: shown}
			probes = append(probes, byLabels[key])
		}
		if old := c.rules.before(ls); !labels.Equal(old, shown) {
			byLabels[key].old = append(byLabels[key].old, old)
		}
	}
	parts := make([][]samples, len(probes))
	err := from.read(ctx, c.selectors(probes), c.block.Times(), func(i int, ls labels.Labels, metas []chunks.Meta) error {
		if !labels.Equal(ls, probes[i].labels) {
			return nil
		}
		found, err := decode(metas, c.block.Times())
		if len(found) > 0 {
			parts[i] = append(parts[i], found)
		}
		return err
	})
	for i, p := range probes {
		c.merge(p, parts[i])
	}
	return probes, err
}

// merge gives a probe the samples of the block's series with its labels, and reports those that overlap. Each is
// compared with the series that begins before it, and with the one that ends last of all earlier ones.
func (c *comparison) merge(p *probe, parts []samples) {
	slices.SortStableFunc(parts, func(a, b samples) int { return cmp.Compare(a[0].t, b[0].t) })
	values := make([]samples, len(parts))
	longest := 0
	for i, part := range parts {
		values[i] = part.withoutStale()
		for _, j := range slices.Compact([]int{longest, i - 1}) {
			if j < 0 || j == i {
				continue
			}
			r := relate(values[j], values[i])
			if c.block.HasRules() {
				r = r.withMarkers(parts[j], part)
			}
			c.judgeWithin(p, match{r, p.labels, c.block})
		}
		if part.span().Maxt > parts[longest].span().Maxt {
			longest = i
		}
	}
	p.samples = slices.Concat(values...).sorted()
	if c.block.HasRules() {
		p.marked = slices.Concat(parts...).sorted()
	}
}

// selectors returns a selector for each probe, without the labels that may be external.
func (c *comparison) selectors(probes []*probe) (all []selector) {
	for _, p := range probes {
		s := selector{}
		p.labels.Range(func(l labels.Label) {
			isExternal := c.block.Added.Get(l.Name) == l.Value || !isTarget(l.Name) && (c.survey.isConstant(l.Name) || c.isReplica(l.Name))
			if !isExternal {
				s[l.Name] = []string{l.Value}
			}
		})
		all = append(all, s)
	}
	return all
}

func (c *comparison) compare(ctx context.Context, probes []*probe, with source, block *importer.ImportBlock) error {
	same, similar := make([][]match, len(probes)), make([][]match, len(probes))
	within := widen(c.block.Times())
	err := with.read(ctx, c.selectors(probes), within, func(i int, ls labels.Labels, metas []chunks.Meta) error {
		found, err := decode(metas, within)
		m := match{relate(probes[i].samples, found.withoutStale()), ls, block}
		if block != nil && labels.Equal(ls, probes[i].labels) {
			m.relation = m.withMarkers(probes[i].marked, found)
		}
		switch {
		case !m.overlaps():
		case labels.Equal(ls, probes[i].labels):
			same[i] = append(same[i], m)
		case len(similar[i]) < maxMatches:
			similar[i] = append(similar[i], m)
		case m.isCopy():
			similar[i][0] = m
		}
		return err
	})
	if err != nil {
		return err
	}
	for i, p := range probes {
		for _, m := range same[i] {
			c.judgeSame(p, m)
			similar[i] = nil // the import adds no series
		}
		if p.remains {
			continue // the finding explains the similar series
		}
		for _, m := range similar[i] {
			c.addDouble(p, m)
		}
	}
	return nil
}
