package prom

import (
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// A query across all tenants adds the tenant label to every series. A stored label with the same
// name is renamed as described in package exported. The stores are unaware of this renaming, so
// this file translates requests to the stored label names.

// operatorLabels returns a series' labels as they appear in a query across all tenants.
func operatorLabels(b *labels.Builder, stored labels.Labels, label, tenant string) labels.Labels {
	b.Reset(stored)
	exported.Names{label}.Rename(b)
	return b.Set(label, tenant).Labels()
}

// operatorParts translates matchers from a query across all tenants into matcher lists to send to
// the stores. Usually there is one list. If there are several, no series matches more than one of
// them.
func operatorParts(ms []*labels.Matcher, label string) [][]*peerpb.Matcher {
	var out [][]*peerpb.Matcher
	for _, p := range (exported.Names{label}).Split(ms, "") {
		if len(p.Matchers) == 0 {
			p.Matchers = []*labels.Matcher{matchEverything}
		}
		out = append(out, read.EncodeMatchers(p.Matchers))
	}
	return out
}

// operatorStrings returns a tenant's label names or values as they appear in a query across all
// tenants, excluding the tenant label. The matchers in ms use the label names of that query, and
// the template argument supplies the remaining request parameters.
func (q *querier) operatorStrings(ctx context.Context, t *clusterpb.Tenant, template *peerpb.LabelsRequest, ms []*labels.Matcher, label string) []string {
	names := exported.Names{label}
	lookup := func(more ...*labels.Matcher) (found []string) {
		for _, p := range names.Split(ms, template.Name) {
			found = append(found, q.tenantLabels(ctx, t, &peerpb.LabelsRequest{
				MinTime: template.MinTime, MaxTime: template.MaxTime, Name: p.Label, Limit: template.Limit,
				Matchers: read.EncodeMatchers(slices.Concat(p.Matchers, more)),
			})...)
		}
		return found
	}
	found := lookup()
	if template.Name != "" {
		return found
	}
	found, _ = names.List(found, func(with ...string) (bool, error) { // List fails only if this callback does, and the callback never fails
		return len(lookup(exported.Having(with...)...)) > 0, nil
	})
	return found
}
