package importer

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	// maxImportTenants limits the tenants of one import, like those of a write request.
	maxImportTenants = 1000
	// maxKeptValues limits the examples that KeptLabel returns.
	maxKeptValues = 10
)

// ErrTooManyTenants indicates that the split label has too many values for one import.
var ErrTooManyTenants = fmt.Errorf("the series name more than %d tenants", maxImportTenants)

// A Selection chooses the series of an import, and their tenants. It sees a series as a sender would write it: with
// the added labels, and with the split label.
type Selection struct {
	// Match holds the selectors, of which a series must match one. Without any, all series match.
	Match [][]*labels.Matcher
	// Label is the cluster's split_tenant_label, or "".
	Label string
	// Split assigns each series to the tenant in its Label, and removes that label unless Keep is true.
	Split bool
	// Keep is the cluster's keep_split_label.
	Keep bool
	// Home is the tenant of all other series.
	Home string
	// Rules may be nil. A series that they drop is not selected.
	Rules *Rules

	// Blocks holds each tenant's shares of the blocks that were added.
	Blocks map[string][]ImportBlock
	// Matched has the index of each selector that has matched a series.
	Matched map[int]bool
}

// A share is the set of a block's series that one tenant gets.
type share struct {
	of       *Selection
	tenant   string
	external string // the value of the split label among the added labels

	// These fields ignore the time limits, so that a block's key does too.
	series, samples uint64
	labelled        uint64 // series of a split that are written with the label
	digest          uint64 // sum of the series' hashes

	inRange bool
	kept    []string
}

// Add verifies a block like ImportBlock.Verify, and adds its shares to Blocks. It returns their number.
func (s *Selection) Add(ctx context.Context, b ImportBlock) (added int, _ error) {
	if s.Blocks == nil {
		s.Blocks = map[string][]ImportBlock{}
		s.Matched = map[int]bool{}
	}
	external := b.Added.Get(s.Label)
	if s.Split {
		external = b.formerAdded.Get(s.Label) // also has the ignored labels
		if b.isClusterLabel(s.Label) {
			external = cmp.Or(external, b.Thanos.Labels[s.Label])
		}
		stored := ""
		if s.Keep {
			stored = external
		}
		b.Added = labels.NewBuilder(b.Added).Set(s.Label, stored).Labels() // an empty value removes the label
		b.formerAdded = labels.NewBuilder(b.formerAdded).Set(s.Label, stored).Labels()
	}
	shares, series, err := s.divide(ctx, &b, external)
	if err != nil {
		return 0, err
	}
	for tenant, one := range shares {
		if one.inRange {
			s.Blocks[tenant] = append(s.Blocks[tenant], b.withShare(one, series))
			added++
		}
	}
	if len(s.Blocks) > maxImportTenants {
		return 0, ErrTooManyTenants
	}
	return added, nil
}

// divide returns a block's shares by tenant, and the number of all its series.
func (s *Selection) divide(ctx context.Context, b *ImportBlock, external string) (shares map[string]*share, series uint64, _ error) {
	shares = map[string]*share{}
	write := b.sentLabels()
	var total uint64
	var rulesErr error
	err := b.checkEach(ctx, func(ls labels.Labels, metas []chunks.Meta) {
		var samples uint64
		for _, m := range metas {
			samples += uint64(m.Chunk.NumSamples())
		}
		series++
		total += samples
		sent := write(ls)
		tenant, err := s.tenantOf(sent, external)
		rulesErr = cmp.Or(rulesErr, err)
		if tenant == "" || len(shares) > maxImportTenants {
			return
		}
		one := shares[tenant]
		if one == nil {
			one = &share{of: s, tenant: strings.Clone(tenant), external: external}
			shares[one.tenant] = one
		}
		one.series++
		one.samples += samples
		one.digest += labels.StableHash(ls)
		if s.Split && sent.Get(s.Label) != "" {
			one.labelled++
		}
		if b.isInRange(metas) {
			one.noteImported(sent)
		}
	})
	switch {
	case err != nil || rulesErr != nil:
		return nil, 0, cmp.Or(err, rulesErr)
	case len(shares) > maxImportTenants:
		return nil, 0, ErrTooManyTenants
	case total < b.Stats.NumSamples && b.Stats.NumTombstones == 0:
		return nil, 0, fmt.Errorf("%w: it has %d samples, but %s lists %d", blockdir.ErrDamaged, total, layout.MetaName, b.Stats.NumSamples)
	}
	return shares, series, nil
}

// noteImported records a series that has samples within the time limits.
func (h *share) noteImported(sent *labels.Builder) {
	h.inRange = true
	for i, selector := range h.of.Match {
		if !h.of.Matched[i] && h.of.matches(selector, sent, h.external) {
			h.of.Matched[i] = true
		}
	}
	value := sent.Get(h.of.Label)
	if value != "" && h.of.Rules != nil {
		after, _ := h.of.applyRules(sent) // tenantOf has succeeded
		value = after.Get(h.of.Label)
	}
	if !h.of.Split && value != "" && len(h.kept) < maxKeptValues && !slices.Contains(h.kept, value) {
		h.kept = append(h.kept, strings.Clone(value))
	}
}

// tenantOf returns the tenant of a series, or "" if the series is not selected.
func (s *Selection) tenantOf(sent *labels.Builder, external string) (string, error) {
	matches := func(selector []*labels.Matcher) bool { return s.matches(selector, sent, external) }
	if len(s.Match) > 0 && !slices.ContainsFunc(s.Match, matches) {
		return "", nil
	}
	isKept, err := s.isKept(sent)
	switch {
	case !isKept:
		return "", err
	case s.Split:
		return cmp.Or(sent.Get(s.Label), external, s.Home), nil
	}
	return s.Home, nil
}

func (s *Selection) matches(selector []*labels.Matcher, sent *labels.Builder, external string) bool {
	for _, m := range selector {
		value := sent.Get(m.Name)
		if m.Name == s.Label {
			value = cmp.Or(value, external)
		}
		if !m.Matches(value) {
			return false
		}
	}
	return true
}

// withShare restricts a block to a share. The key depends on the selected series instead of the selectors, so that
// imports of the same series recognize each other. A share of all series, unchanged, has the key of the block.
func (b ImportBlock) withShare(h *share, allSeries uint64) ImportBlock {
	b.share = h
	b.Stats.NumSeries = h.series
	b.Stats.NumSamples = h.samples
	if h.series < allSeries {
		b.seriesKey = fmt.Sprintf(" series %d %x", h.series, h.digest)
	}
	if h.labelled > 0 && !h.of.Keep {
		b.splitKey = " without " + h.of.Label
	}
	if h.of.Rules != nil {
		b.rulesKey = fmt.Sprintf(" relabel %q", h.of.Rules.Text)
	}
	return b
}

// For returns the block with the target of the tenant for which a Selection has listed it.
func (b ImportBlock) For(to layout.ImportTarget) ImportBlock {
	b.target = to
	return b
}

// splitLabel returns the name of the label by which the import is split, or "".
func (b ImportBlock) splitLabel() string {
	if b.share == nil || !b.share.of.Split {
		return ""
	}
	return b.share.of.Label
}

// RemovedLabel returns the name of the label that a split removes, or "".
func (b ImportBlock) RemovedLabel() string {
	if b.share != nil && b.share.of.Keep {
		return ""
	}
	return b.splitLabel()
}

// MayMerge reports whether two selected series may differ only in RemovedLabel.
func (b ImportBlock) MayMerge() bool {
	return b.RemovedLabel() != "" && b.share.labelled > 0 && b.share.labelled < b.share.series
}

// KeptLabel returns some of the values of the split label in an import that is not split.
func (b ImportBlock) KeptLabel() []string {
	if b.share == nil {
		return nil
	}
	return b.share.kept
}

// Selected returns the series of the original block that the import selects.
func (b ImportBlock) Selected(set storage.ChunkSeriesSet) storage.ChunkSeriesSet {
	if b.seriesKey == "" {
		return set
	}
	return selectedSeries{set, b.share, b.sentLabels()}
}

// series returns the selected series with their chunks that overlap a time range. It finds a tenant's series in the
// index, so that a split does not read the whole block for each tenant.
func (b ImportBlock) series(ctx context.Context, block *blockdir.Reader, within tombstones.Interval) storage.ChunkSeriesSet {
	matcher := &labels.Matcher{} // all series
	label := b.splitLabel()
	if label != "" && !b.unsorted && !b.MayChange(label) {
		matcher = labels.MustNewMatcher(labels.MatchEqual, label, b.share.tenant)
		if b.share.labelled < b.share.series {
			matcher = labels.MustNewMatcher(labels.MatchRegexp, label, "|"+regexp.QuoteMeta(b.share.tenant))
		}
	}
	hints := &storage.SelectHints{Start: within.Mint, End: within.Maxt, DisableTrimming: true}
	return b.Selected(block.Querier.Select(ctx, true, hints, matcher))
}

type selectedSeries struct {
	storage.ChunkSeriesSet
	share *share
	write func(labels.Labels) *labels.Builder
}

func (s selectedSeries) Next() bool {
	for s.ChunkSeriesSet.Next() {
		tenant, _ := s.share.of.tenantOf(s.write(s.At().Labels()), s.share.external) // Selection.Add has reported the errors
		if tenant == s.share.tenant {
			return true
		}
	}
	return false
}
