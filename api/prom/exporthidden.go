package prom

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// hidingDeletion describes a deletion that can still be undone. It has no selectors, which may be secret.
type hidingDeletion struct {
	ID uint64 `json:"id"`
	// SeriesRetention is true for the step of a shortened list.
	SeriesRetention bool      `json:"series_retention"`
	Final           time.Time `json:"final"`
}

// exportHidden lists the pending deletions that hide stored samples of the selectors. The regular steps of an unchanged
// series_retention are left out.
func (a *API) exportHidden(ctx context.Context, q *query, r *http.Request) (*response, error) {
	if !q.scope.selectsOneTenant() {
		return nil, apiError{http.StatusBadRequest, "bad_data", errOneTenant}
	}
	requested, _ := tenancy.ParameterFilter(r.Form, nil) // readFilter has parsed it
	if !q.scope.operator && slices.ContainsFunc(requested, searchesLabel) {
		return nil, badParam("extra_filters[]", errors.New("this route accepts a regular expression only for the metric name"))
	}
	start, end, err := parseAnyRange(r)
	if err != nil {
		return nil, err
	}
	selectors, err := a.selectors(q, r)
	if err != nil {
		return nil, err
	}
	if len(selectors) == 0 {
		selectors = [][]*labels.Matcher{nil}
	}
	found := []hidingDeletion{}
	for _, t := range q.tenants(nil) {
		records := read.Deletions(t.GetDeletions()).Overlapping(start.UnixMilli(), end.UnixMilli())
		for _, d := range t.GetDeletions().GetRecords() {
			if d.GetFinal() != 0 || (state.IsExpiry(d) && t.GetSeriesRetentionChange() == nil) {
				continue
			}
			own := slices.DeleteFunc(slices.Clone(records), func(r deleted.Record) bool { return r.ID != d.GetId() })
			hides := func(ms []*labels.Matcher) bool { return q.hides(ctx, t, own, ms, start.UnixMilli(), end.UnixMilli()) }
			if slices.ContainsFunc(selectors, hides) {
				found = append(found, hidingDeletion{d.GetId(), state.IsExpiry(d), time.UnixMilli(d.GetFinalMs()).UTC()})
			}
		}
	}
	if err := cmp.Or(ctx.Err(), q.Failure()); err != nil {
		return nil, err
	}
	return &response{data: found}, nil
}

// searchesLabel reports whether a tenant could search the labels of a deleted secret with a matcher.
func searchesLabel(m *labels.Matcher) bool {
	return m.Name != model.MetricNameLabel && (m.Type == labels.MatchRegexp || m.Type == labels.MatchNotRegexp)
}

// hides reports whether the records of a deletion hide samples of a selector. If that cannot be read, it returns true.
func (q *query) hides(ctx context.Context, t *clusterpb.Tenant, records deleted.Set, ms []*labels.Matcher, mint, maxt int64) bool {
	if len(records) > 0 && !records[0].Expiry && !q.scope.operator {
		ms = slices.DeleteFunc(slices.Clone(ms), searchesLabel)
	}
	return slices.ContainsFunc(records.For(ms), func(r deleted.Record) bool {
		from := &querier{query: q, mint: max(mint, r.MinTime), maxt: min(maxt, r.MaxTime)}
		defer from.Close()
		set := from.selectFrom(from.untilClosed(ctx), t, &peerpb.SelectRequest{
			MinTime: from.mint, MaxTime: from.maxt, Matchers: read.EncodeMatchers(slices.Concat(ms, r.Matchers)),
			SkipChunks: true, Limit: 1, WithPendingDeletions: true,
		})
		found := false
		for set.Next() {
			found = true
		}
		return found || set.Err() != nil
	})
}
