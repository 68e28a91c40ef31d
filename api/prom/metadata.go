package prom

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// metadataObject describes a metric family in the JSON format of the Prometheus API.
type metadataObject struct {
	Type string `json:"type"`
	Help string `json:"help"`
	Unit string `json:"unit"`
}

func (d metadataObject) compare(o metadataObject) int {
	return cmp.Or(cmp.Compare(d.Type, o.Type), cmp.Compare(d.Help, o.Help), cmp.Compare(d.Unit, o.Unit))
}

// metadata returns the metadata of metric families. A request across all tenants merges their
// metadata.
func (a *API) metadata(ctx context.Context, q *query, r *http.Request) (*response, error) {
	var limits [2]int // limit and limit_per_metric; a negative value means no limit
	for i, name := range []string{"limit", "limit_per_metric"} {
		n, err := strconv.Atoi(cmp.Or(r.FormValue(name), "0"))
		if err != nil {
			return nil, badParam(name, err)
		}
		limits[i] = max(n, 0)
	}
	merged := metadataMerger{families: map[string][]metadataObject{}}
	err := q.eachTenant(ctx, nil, func(ctx context.Context, t *clusterpb.Tenant) {
		if q.state.Supports(state.Exemplars) {
			q.fetchMetadata(ctx, t, r.FormValue("metric"), &merged)
		}
	})
	if err == nil && q.scope.grant != nil {
		err = q.dropForeignMetadata(ctx, &merged)
	}
	if err != nil {
		return nil, err
	}
	out, truncated := merged.limited(limits[0], limits[1])
	if truncated {
		return &response{data: out, warnings: []string{truncatedText}}, nil
	}
	return &response{data: out}, nil
}

// seriesSuffixes turn the name of a metric family into the names of its series.
var seriesSuffixes = []string{"", "_total", "_count", "_sum", "_bucket", "_info"}

// dropForeignMetadata removes the families without a recent series in the query's scope. The tenant of a split request
// stores all of its metadata, also for series that went to other tenants.
func (q *query) dropForeignMetadata(ctx context.Context, merged *metadataMerger) error {
	now := q.api.cfg.Now()
	recent := &querier{query: q, mint: now.Add(-time.Hour).UnixMilli(), maxt: now.UnixMilli()}
	defer recent.Close()
	names, _, err := recent.LabelValues(ctx, model.MetricNameLabel, nil)
	maps.DeleteFunc(merged.families, func(family string, _ []metadataObject) bool {
		return !slices.ContainsFunc(seriesSuffixes, func(suffix string) bool {
			_, found := slices.BinarySearch(names, family+suffix)
			return found
		})
	})
	return err
}

// fetchMetadata requests a tenant's metric metadata from the members and merges the responses. It
// contacts the members that currently hold the tenant, regardless of when the metadata was written.
func (q *query) fetchMetadata(ctx context.Context, t *clusterpb.Tenant, family string, into *metadataMerger) {
	now := q.api.cfg.Now().UnixMilli()
	req := &peerpb.MetadataRequest{Tenant: t.GetId(), Incarnation: t.GetIncarnation(), Family: family}
	q.fanOut(ctx, t, now, now, func(node string) (*peerpb.Provenance, error) {
		resp, err := q.api.members.FetchMetadata(ctx, node, req)
		if err != nil {
			return nil, err
		}
		into.add(resp.GetFamilies())
		return resp.GetProvenance(), q.charge(2 * int64(resp.SizeVT()))
	})
}

// metadataMerger merges the metric metadata from all members.
type metadataMerger struct {
	mu       sync.Mutex
	families map[string][]metadataObject
}

func (c *metadataMerger) add(all []*peerpb.FamilyMetadata) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range all {
		d := metadataObject{m.GetType(), m.GetHelp(), m.GetUnit()}
		if !slices.Contains(c.families[m.GetFamily()], d) {
			c.families[m.GetFamily()] = append(c.families[m.GetFamily()], d)
		}
	}
}

// limited returns up to limit metric families in name order, with at most perFamily entries each; 0
// means no limit. It also reports whether families were dropped.
func (c *metadataMerger) limited(limit, perFamily int) (out map[string][]metadataObject, truncated bool) {
	for name, list := range c.families {
		slices.SortFunc(list, metadataObject.compare)
		if perFamily > 0 && len(list) > perFamily {
			c.families[name] = list[:perFamily]
		}
	}
	if limit == 0 || len(c.families) <= limit {
		return c.families, false
	}
	out = map[string][]metadataObject{}
	for _, name := range slices.Sorted(maps.Keys(c.families))[:limit] {
		out[name] = c.families[name]
	}
	return out, true
}
