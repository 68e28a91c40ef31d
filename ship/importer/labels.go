package importer

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// CortexTenantLabel is the external label with the tenant of a block of Cortex or Mimir.
const CortexTenantLabel = "__org_id__"

// cortexLabels are the external labels that Cortex and Mimir hide from queries.
var cortexLabels = []string{CortexTenantLabel, "__ingester_id__", "__shard_id__", "__compactor_shard_id__", "__out_of_order__"}

// IsImportLabel reports whether an import can add a label, or omit it if the value is empty.
func IsImportLabel(name, value string) bool {
	if strings.HasPrefix(name, model.ReservedLabelPrefix) && (value != "" || name == model.MetricNameLabel) {
		return false
	}
	return model.UTF8Validation.IsValidLabelName(name) && model.LabelValue(value).IsValid()
}

// setAdded combines the block's external labels with the given ones.
func (b *ImportBlock) setAdded(given map[string]string) {
	added := map[string]string{}
	maps.Copy(added, b.Thanos.Labels)
	added[b.target.Labels.Tenant], added[b.target.Labels.Replica] = "", ""
	maps.Copy(added, given)
	for _, name := range cortexLabels {
		if !b.isClusterLabel(name) {
			added[name] = b.Thanos.Labels[name]
		}
	}
	b.formerAdded = labels.FromMap(added).WithoutEmpty()
	b.Added = labels.NewBuilder(b.formerAdded).Del(cortexLabels...).Labels()
}

// Ignore omits the external labels that the cluster's reads ignore.
func (b *ImportBlock) Ignore(names []string) {
	b.ignored = names
	b.Added = labels.NewBuilder(b.Added).Del(names...).Labels()
}

func (b ImportBlock) isClusterLabel(name string) bool {
	return name == b.target.Labels.Tenant || name == b.target.Labels.Replica
}

// IsInternal reports whether an import omits an external label by default.
func (b ImportBlock) IsInternal(name string) bool {
	return b.isClusterLabel(name) || slices.Contains(cortexLabels, name) || slices.Contains(b.ignored, name) || name == b.RemovedLabel()
}

// SourceTenant returns the tenant in the block's external labels, or "".
func (b ImportBlock) SourceTenant() string {
	return cmp.Or(b.Thanos.Labels[b.target.Labels.Tenant], b.Thanos.Labels[CortexTenantLabel])
}

// MayChange reports whether ShownWithoutRules may add or rename a label.
func (b ImportBlock) MayChange(name string) bool {
	return b.Added.Has(name) || exported.Names{b.target.Labels.Tenant, b.target.Labels.Replica}.Involves(name)
}

// Shown returns a function from a series' labels in the block to those that queries show after the import.
func (b ImportBlock) Shown() func(labels.Labels) labels.Labels {
	write := b.writtenLabels()
	return func(ls labels.Labels) labels.Labels { return write(ls).Labels() }
}

// writtenLabels is like Shown, but its function returns a builder that is valid until the next call.
func (b ImportBlock) writtenLabels() func(labels.Labels) *labels.Builder {
	write := b.sentLabels()
	if b.HasRules() {
		return func(ls labels.Labels) *labels.Builder {
			builder := write(ls)
			after, _ := b.share.of.applyRules(builder) // Selection.Add has reported the errors of the selected series
			builder.Reset(after)
			return builder
		}
	}
	removed := b.RemovedLabel()
	if removed == "" {
		return write
	}
	return func(ls labels.Labels) *labels.Builder { return write(ls).Del(removed) }
}

// sentLabels is like writtenLabels, but keeps a series' own split label, and applies no rules.
func (b ImportBlock) sentLabels() func(labels.Labels) *labels.Builder {
	names, builder := exported.NamesOf(b.target.Source().Labels), labels.NewBuilder(labels.EmptyLabels())
	form := exported.Plain
	if b.relabelledForm() == exported.Marked {
		form = b.form()
	}
	return func(ls labels.Labels) *labels.Builder {
		ls, _ = sortLabels(ls)
		builder.Reset(b.Added)
		names.Restore(ls, form, nil).Range(func(l labels.Label) { builder.Set(l.Name, l.Value) })
		return builder
	}
}

// sortLabels repairs the labels that old releases of Prometheus and Thanos stored unsorted, twice or without a value.
func sortLabels(ls labels.Labels) (_ labels.Labels, changed bool) {
	last := ""
	ls.Range(func(l labels.Label) {
		changed = changed || l.Name <= last || l.Value == ""
		last = l.Name
	})
	if changed {
		ls = labels.FromMap(ls.Map()).WithoutEmpty()
	}
	return ls, changed
}

// Verify checks all checksums, and notes whether Send must sort the whole block. It passes the sorted labels of each
// selected series within Times to visit.
func (b *ImportBlock) Verify(ctx context.Context, visit func(labels.Labels)) error {
	if b.share == nil {
		return b.checkEach(ctx, func(ls labels.Labels, metas []chunks.Meta) {
			if b.isInRange(metas) {
				visit(ls)
			}
		})
	}
	block, err := blockdir.Open(b.Dir) // Selection.Add has checked it
	if err != nil {
		return err
	}
	defer block.Close()
	set := b.series(ctx, block, b.Times())
	for ctx.Err() == nil && set.Next() {
		ls, _ := sortLabels(set.At().Labels())
		visit(ls)
	}
	return cmp.Or(ctx.Err(), set.Err())
}

// checkEach is like Verify, but visits all series.
func (b *ImportBlock) checkEach(ctx context.Context, visit func(labels.Labels, []chunks.Meta)) error {
	if err := blockdir.RequirePlain(b.Dir); err != nil {
		return err
	}
	_, err := blockdir.CheckEach(ctx, b.Dir, b.ULID, func(ls labels.Labels, metas []chunks.Meta) {
		ls, changed := sortLabels(ls)
		b.unsorted = b.unsorted || changed
		visit(ls, metas)
	})
	return err
}

func (b *ImportBlock) isInRange(metas []chunks.Meta) bool {
	times := b.Times()
	return slices.ContainsFunc(metas, func(m chunks.Meta) bool { return m.OverlapsClosedInterval(times.Mint, times.Maxt) })
}
