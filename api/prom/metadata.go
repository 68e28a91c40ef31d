package prom

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// metadataObject describes a metric family, as in Prometheus' API.
type metadataObject struct {
	Type string `json:"type"`
	Help string `json:"help"`
	Unit string `json:"unit"`
}

func (d metadataObject) compare(o metadataObject) int {
	return cmp.Or(cmp.Compare(d.Type, o.Type), cmp.Compare(d.Help, o.Help), cmp.Compare(d.Unit, o.Unit))
}

// metadata answers what is known of metric families. For the operator, all tenants are merged.
func (a *API) metadata(ctx context.Context, q *query, r *http.Request) (*answer, error) {
	var limits [2]int // a negative one is no limit
	for i, name := range []string{"limit", "limit_per_metric"} {
		n, err := strconv.Atoi(cmp.Or(r.FormValue(name), "0"))
		if err != nil {
			return nil, badParam(name, err)
		}
		limits[i] = max(n, 0)
	}
	known := metadataMerger{families: map[string][]metadataObject{}}
	err := q.eachTenant(ctx, nil, func(ctx context.Context, t *clusterpb.Tenant) {
		if q.state.Supports(state.Exemplars) {
			q.askMetadata(ctx, t, r.FormValue("metric"), &known)
		}
	})
	if err != nil {
		return nil, err
	}
	out, cut := known.limited(limits[0], limits[1])
	if cut {
		return &answer{data: out, warnings: []string{truncatedText}}, nil
	}
	return &answer{data: out}, nil
}

// askMetadata merges what the members know of a tenant's metric families. It asks those
// that hold the tenant now, whenever they learned it.
func (q *query) askMetadata(ctx context.Context, t *clusterpb.Tenant, family string, into *metadataMerger) {
	now := q.api.cfg.Now().UnixMilli()
	req := &peerpb.MetadataRequest{Tenant: t.GetId(), Incarnation: t.GetIncarnation(), Family: family}
	q.askMembers(ctx, t, now, now, func(node string) (*peerpb.Provenance, error) {
		resp, err := q.api.members.askMetadata(ctx, node, req)
		if err != nil {
			return nil, err
		}
		into.add(resp.GetFamilies())
		return resp.GetProvenance(), q.read(2 * int64(resp.SizeVT()))
	})
}

// metadataMerger merges what the members know.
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

// limited returns at most limit families, the first ones by name, with at most perFamily
// descriptions each; 0 means no limit. cut reports that there are more families.
func (c *metadataMerger) limited(limit, perFamily int) (out map[string][]metadataObject, cut bool) {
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
