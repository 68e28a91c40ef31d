package prom

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
)

// seriesObject is a series with its exemplars, in the JSON format of the Prometheus API.
type seriesObject struct {
	SeriesLabels labels.Labels    `json:"seriesLabels"`
	Exemplars    []exemplarObject `json:"exemplars"`
}

// exemplarObject is an exemplar in the JSON format of the Prometheus API.
type exemplarObject struct {
	Labels labels.Labels     `json:"labels"`
	Value  model.SampleValue `json:"value"`
	Time   model.Time        `json:"timestamp"`
}

func (e exemplarObject) compare(o exemplarObject) int {
	return cmp.Or(cmp.Compare(e.Time, o.Time), cmp.Compare(float64(e.Value), float64(o.Value)), labels.Compare(e.Labels, o.Labels))
}

func (e exemplarObject) same(o exemplarObject) bool {
	return e.Time == o.Time && math.Float64bits(float64(e.Value)) == math.Float64bits(float64(o.Value)) && labels.Equal(e.Labels, o.Labels)
}

// exemplars returns the exemplars of all series that match the query's selectors.
func (a *API) exemplars(ctx context.Context, q *query, r *http.Request) (*response, error) {
	start, end, err := parseRange(r)
	if err != nil {
		return nil, err
	}
	expr, err := a.parse(q, r)
	if err != nil {
		return nil, err
	}
	q.noteExpression(expr)
	selectors := parser.ExtractSelectors(expr)
	found := exemplarMerger{}
	err = q.eachTenant(ctx, nil, func(ctx context.Context, t *clusterpb.Tenant) {
		req := &peerpb.ExemplarsRequest{
			Tenant: t.GetId(), Incarnation: t.GetIncarnation(), MinTime: start.UnixMilli(), MaxTime: end.UnixMilli(),
			Selectors: q.selectorsFor(t, selectors), DeletionsRevision: t.GetDeletions().GetRevision(),
		}
		if len(req.Selectors) > 0 {
			q.fetchExemplars(ctx, t, req, &found)
		}
	})
	if err != nil {
		return nil, err
	}
	return &response{data: found.result()}, nil
}

// selectorsFor returns the selectors that can match series of the tenant.
func (q *query) selectorsFor(t *clusterpb.Tenant, selectors [][]*labels.Matcher) (out []*peerpb.Selector) {
	for _, ms := range selectors {
		if q.scope.addsTenantLabel() {
			inner, chosen := splitTenant(ms, q.state.Settings().GetTenantLabel())
			if !matchesAll(chosen, t.GetId()) {
				continue
			}
			for _, part := range operatorParts(inner, q.state.Settings().GetTenantLabel()) {
				out = append(out, &peerpb.Selector{Matchers: part})
			}
			continue
		}
		out = append(out, &peerpb.Selector{Matchers: read.EncodeMatchers(ms)})
	}
	return out
}

// FetchExemplars requests a tenant's exemplars from the members and merges the responses.
func (q *query) fetchExemplars(ctx context.Context, t *clusterpb.Tenant, req *peerpb.ExemplarsRequest, into *exemplarMerger) {
	for _, s := range req.Selectors {
		s.Matchers = q.scope.filtered(s.Matchers)
	}
	label := ""
	if q.scope.addsTenantLabel() {
		label = q.state.Settings().GetTenantLabel()
	}
	q.fanOut(ctx, t, req.MinTime, req.MaxTime, func(node string) (from *peerpb.Provenance, err error) {
		err = q.api.members.FetchExemplars(ctx, node, req, q.account, func(resp *peerpb.ExemplarsResponse) error {
			from = resp.GetProvenance()
			if err := q.charge(2 * int64(resp.SizeVT())); err != nil {
				return err
			}
			return into.add(resp.GetSeries(), label, t.GetId())
		})
		return from, err
	}).markNoBlocks()
}

// exemplarMerger merges the exemplars of all members.
type exemplarMerger struct {
	mu     sync.Mutex
	series map[string]*seriesObject // keyed by encoded labels
}

// add merges one member's response. If label is not empty, that label is set to the tenant ID on
// every series.
func (x *exemplarMerger) add(all []*peerpb.SeriesExemplars, label, tenant string) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, s := range all {
		ls, err := read.LabelsOf(s.GetLabels())
		if err != nil {
			return err
		}
		key := string(s.GetLabels())
		if label != "" {
			ls = operatorLabels(labels.NewBuilder(ls), ls, label, tenant)
			key = string(tsdb.LabelBytes(ls))
		}
		one := x.series[key]
		if one == nil {
			one = &seriesObject{SeriesLabels: ls}
			if x.series == nil {
				x.series = map[string]*seriesObject{}
			}
			x.series[key] = one
		}
		for _, e := range s.GetExemplars() {
			ls, err := read.LabelsOf(e.GetLabels())
			if err != nil {
				return fmt.Errorf("exemplar of %s: %w", one.SeriesLabels, err)
			}
			one.Exemplars = append(one.Exemplars, exemplarObject{ls, model.SampleValue(e.GetValue()), model.Time(e.GetTime())})
		}
	}
	return nil
}

// result returns the merged series in sorted order, without duplicate exemplars.
func (x *exemplarMerger) result() []*seriesObject {
	out := slices.SortedFunc(maps.Values(x.series), func(a, b *seriesObject) int { return labels.Compare(a.SeriesLabels, b.SeriesLabels) })
	for _, s := range out {
		slices.SortFunc(s.Exemplars, exemplarObject.compare)
		s.Exemplars = slices.CompactFunc(s.Exemplars, exemplarObject.same)
	}
	if out == nil {
		out = []*seriesObject{}
	}
	return out
}
