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
	found, err := q.readMetadata(ctx, r.FormValue("metric"))
	if err != nil {
		return nil, err
	}
	out, truncated := found.limited(limits[0], limits[1])
	if truncated {
		return &response{data: out, warnings: []string{truncatedText}}, nil
	}
	return &response{data: out}, nil
}

// readMetadata returns the metadata that the query's scope may see, of one family or, if family is "", of all.
func (q *query) readMetadata(ctx context.Context, family string) (families, error) {
	split := splitMetadata{state: q.state, all: q.scope.all, tenants: q.tenants(nil)}
	requested := family
	if !split.all && q.state.Settings().GetSplitTenantLabel() != "" {
		requested = "" // the other families decide which family a series belongs to
	}
	var err error
	if split.stored, err = q.fetchMetadata(ctx, split.tenants, requested); err != nil {
		return nil, err
	}
	if senders := split.unreadSenders(); len(senders) > 0 {
		more, err := q.fetchMetadata(ctx, senders, requested)
		if err != nil {
			return nil, err
		}
		maps.Copy(split.stored, more)
	}
	onlyRecent := q.scope.grant != nil || len(q.scope.filter) > 0
	if split.needsNames() || onlyRecent {
		if split.names, err = q.recentNames(ctx); err != nil {
			return nil, err
		}
	}
	found := split.visible(onlyRecent)
	maps.DeleteFunc(found, func(name string, _ []metadataObject) bool { return family != "" && name != family })
	return found, nil
}

// recentNames returns the sorted metric names of each tenant in the scope, for the last hour.
func (q *query) recentNames(ctx context.Context) (map[string][]string, error) {
	now := q.api.cfg.Now()
	recent := &querier{query: q, mint: now.Add(-time.Hour).UnixMilli(), maxt: now.UnixMilli()}
	defer recent.Close()
	req := &peerpb.LabelsRequest{MinTime: recent.mint, MaxTime: recent.maxt, Name: model.MetricNameLabel}
	var mu sync.Mutex
	names := map[string][]string{}
	err := q.eachTenant(recent.untilClosed(ctx), nil, func(ctx context.Context, t *clusterpb.Tenant) {
		found := recent.tenantLabels(ctx, t, req)
		mu.Lock()
		defer mu.Unlock()
		names[t.GetId()] = found
	})
	return names, err
}

// fetchMetadata requests the metric metadata of tenants from the members, and returns it by tenant. It
// contacts the members that currently hold a tenant, regardless of when the metadata was written.
func (q *query) fetchMetadata(ctx context.Context, tenants []*clusterpb.Tenant, family string) (map[string]tenantMetadata, error) {
	now := q.api.cfg.Now().UnixMilli()
	var mu sync.Mutex
	stored := map[string]tenantMetadata{}
	for _, t := range tenants {
		stored[t.GetId()] = newTenantMetadata()
	}
	err := q.eachOf(ctx, tenants, func(ctx context.Context, t *clusterpb.Tenant) {
		req := &peerpb.MetadataRequest{Tenant: t.GetId(), Incarnation: t.GetIncarnation(), Family: family}
		q.fanOut(ctx, t, now, now, func(node string) (*peerpb.Provenance, error) {
			resp, err := q.api.members.FetchMetadata(ctx, node, req)
			if err != nil {
				return nil, err
			}
			mu.Lock()
			defer mu.Unlock()
			for _, m := range resp.GetFamilies() {
				stored[t.GetId()].add(m.GetFamily(), metadataObject{m.GetType(), m.GetHelp(), m.GetUnit()})
			}
			return resp.GetProvenance(), q.charge(2 * int64(resp.SizeVT()))
		})
	})
	return stored, err
}

// families maps the name of each metric family to its distinct descriptions.
type families map[string][]metadataObject

func (f families) add(family string, d metadataObject) {
	if !slices.Contains(f[family], d) {
		f[family] = append(f[family], d)
	}
}

func (f families) merge(other families) {
	for family, list := range other {
		for _, d := range list {
			f.add(family, d)
		}
	}
}

// limited returns up to limit metric families in name order, with at most perFamily entries each; 0
// means no limit. It also reports whether families were dropped.
func (f families) limited(limit, perFamily int) (out families, truncated bool) {
	for name, list := range f {
		slices.SortFunc(list, metadataObject.compare)
		if perFamily > 0 && len(list) > perFamily {
			f[name] = list[:perFamily]
		}
	}
	if limit == 0 || len(f) <= limit {
		return f, false
	}
	out = families{}
	for _, name := range slices.Sorted(maps.Keys(f))[:limit] {
		out[name] = f[name]
	}
	return out, true
}
