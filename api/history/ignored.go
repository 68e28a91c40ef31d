package history

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// Reads omit the external labels in the setting ignored_external_labels. A series' own label of such a name stays,
// so each request covers only blocks with the same ignored names. Deletions apply before the labels are omitted,
// as they do in an erasure: the setting never changes which samples are deleted.

func (t Tenant) labelNames() catalogue.Labels {
	return catalogue.Labels{Tenant: t.Label, Replica: t.ReplicaLabel}
}

// ignoredIn returns the ignored names that are external labels of a block.
func (p *Plan) ignoredIn(isExternal func(name string) bool) []string {
	return slices.DeleteFunc(slices.Clone(p.ignorable), func(name string) bool { return !isExternal(name) || p.Tenant.mayBeRenamed(name) })
}

// findIgnored sets the ignored labels of the blocks to read from gateways, whose responses do not show which
// labels are external.
func (c *Client) findIgnored(ctx context.Context, p *Plan, needs []need) {
	if len(p.ignorable) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, metaTimeout)
	defer cancel()
	for i, n := range needs {
		names, err := c.catalogue.OtherLabels(ctx, n.Block, p.Tenant.labelNames())
		if err != nil {
			p.warn(cause.LabelsNotIgnored, "samples may count twice: ignored_external_labels was not applied to block %s, because its meta.json cannot be read; see `muster cluster status`", n.ID)
		}
		needs[i].ignored = p.ignoredIn(func(name string) bool { return slices.Contains(names, name) })
	}
}

// sendDirect calls send for a request that reads one block from the bucket, after finding its ignored labels.
func (r request) sendDirect(ctx context.Context, send func(context.Context, request) error) error {
	if len(r.ignorable) > 0 && r.direct.query.Block.MayHaveOtherLabels(r.Tenant.labelNames()) {
		external, err := r.direct.cache.ExternalLabels(ctx, r.direct.query)
		if err != nil {
			return err
		}
		r.ignored = r.ignoredIn(external.Has)
	}
	return send(ctx, r)
}

func (r request) ignores(name string) bool { return slices.Contains(r.ignored, name) }

// matchingIgnored wraps send so that matchers treat the ignored labels as absent.
func matchingIgnored(send func(context.Context, request) error) func(context.Context, request) error {
	return func(ctx context.Context, r request) error {
		var others []*labels.Matcher
		for _, m := range r.Matchers {
			if !r.ignores(m.Name) {
				others = append(others, m)
			} else if !m.Matches("") {
				return nil
			}
		}
		r.Matchers = others
		return send(ctx, r)
	}
}

func (r request) withoutIgnored(ls labels.Labels) labels.Labels {
	if len(r.ignored) == 0 {
		return ls
	}
	return labels.NewBuilder(ls).Del(r.ignored...).Labels()
}
