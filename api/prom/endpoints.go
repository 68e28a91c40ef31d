package prom

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/stats"

	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/cluster/state"
)

// result is the data field of a response to an instant or range query.
type result struct {
	ResultType parser.ValueType `json:"resultType"`
	Result     parser.Value     `json:"result"`
	// Stats holds the query statistics, or nil if the `stats` parameter was not set.
	Stats stats.QueryStats `json:"stats,omitempty"`
}

// maxAnnotations is the maximum number of engine warnings, and of engine infos, in one response.
const maxAnnotations = 10

func (a *API) instant(ctx context.Context, q *query, r *http.Request) (*response, error) {
	at, err := timeParam(r, "time", a.cfg.Now())
	if err != nil {
		return nil, err
	}
	return a.evaluate(ctx, q, r, func(engine promql.QueryEngine, from storage.Queryable, opts promql.QueryOpts, text string) (promql.Query, error) {
		return engine.NewInstantQuery(ctx, from, opts, text, at)
	})
}

func (a *API) rangeQuery(ctx context.Context, q *query, r *http.Request) (*response, error) {
	for _, name := range []string{"start", "end", "step"} {
		if r.FormValue(name) == "" {
			return nil, badParam(name, errors.New("a value is required"))
		}
	}
	start, end, err := parseRange(r)
	if err != nil {
		return nil, err
	}
	step, err := parseDuration(r.FormValue("step"))
	if err != nil {
		return nil, badParam("step", err)
	}
	if step <= 0 {
		return nil, badParam("step", errors.New("zero or negative query resolution step widths are not accepted: try a positive integer"))
	}
	if end.Sub(start)/step > maxPoints {
		return nil, badParam("step", fmt.Errorf("exceeded maximum resolution of %d points per timeseries: try a longer step", maxPoints))
	}
	e, err := a.newEvaluation(q, r)
	if err != nil {
		return nil, err
	}
	return e.respondToRange(ctx, start, end, step, r.Header)
}

const truncatedText = "results truncated due to limit"

// truncateValue truncates a result to at most limit series, and reports whether it dropped any. A
// limit of 0 means no limit.
func truncateValue(v parser.Value, limit int) (parser.Value, bool) {
	switch v := v.(type) {
	case promql.Vector:
		return firstOf(v, limit)
	case promql.Matrix:
		return firstOf(v, limit)
	default:
		return v, false
	}
}

// firstOf returns the first limit elements, and whether there are more. A nil slice becomes an
// empty slice, so that it encodes as [] instead of null.
func firstOf[S ~[]E, E any](all S, limit int) (S, bool) {
	if limit > 0 && len(all) > limit {
		return all[:limit], true
	}
	if all == nil {
		all = S{}
	}
	return all, false
}

func (a *API) series(ctx context.Context, q *query, r *http.Request) (*response, error) {
	if len(r.Form["match[]"]) == 0 {
		return nil, apiError{http.StatusBadRequest, "bad_data", errors.New("no match[] parameter provided")}
	}
	l, err := a.newListRequest(q, r, "")
	if err != nil {
		return nil, err
	}
	defer l.querier.Close()
	if err := q.ChargeSelects(len(l.selectors)); err != nil {
		return nil, err
	}
	hints := &storage.SelectHints{Start: l.mint, End: l.maxt, Func: "series", Limit: oneMore(l.limit)}
	sets := make([]storage.SeriesSet, 0, len(l.selectors))
	for _, ms := range l.selectors {
		if err := errors.Join(ctx.Err(), q.Failure()); err != nil {
			return nil, err
		}
		sets = append(sets, l.querier.Select(ctx, true, hints, ms...))
	}
	found := []labels.Labels{}
	for _, set := range sets {
		for set.Next() {
			found = append(found, set.At().Labels())
		}
		if err := errors.Join(ctx.Err(), set.Err()); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(found, labels.Compare)
	found = slices.CompactFunc(found, labels.Equal)
	return truncate(found, l.limit), nil
}

func (a *API) labelNames(ctx context.Context, q *query, r *http.Request) (*response, error) {
	return a.labelStrings(q, r, "", func(l *listRequest, hints *storage.LabelHints, ms []*labels.Matcher) ([]string, error) {
		names, _, err := l.querier.LabelNames(ctx, hints, ms...)
		return names, err
	})
}

// labelValues returns the handler that lists the values of the named label.
func labelValues(name string) handler {
	return func(a *API, ctx context.Context, q *query, r *http.Request) (*response, error) {
		name := model.UnescapeName(name, model.ValueEncodingEscaping)
		if !model.UTF8Validation.IsValidLabelName(name) {
			return nil, apiError{http.StatusBadRequest, "bad_data", fmt.Errorf("invalid label name: %q", name)}
		}
		return a.labelStrings(q, r, name, func(l *listRequest, hints *storage.LabelHints, ms []*labels.Matcher) ([]string, error) {
			values, _, err := l.querier.LabelValues(ctx, name, hints, ms...)
			return values, err
		})
	}
}

// labelStrings responds with the union of the label names or values that the lookup callback
// returns. The callback is called once per selector, or once if there are no selectors.
func (a *API) labelStrings(q *query, r *http.Request, label string,
	lookup func(l *listRequest, hints *storage.LabelHints, ms []*labels.Matcher) ([]string, error),
) (*response, error) {
	l, err := a.newListRequest(q, r, label)
	if err != nil {
		return nil, err
	}
	defer l.querier.Close()
	if len(l.selectors) == 0 {
		l.selectors = [][]*labels.Matcher{nil}
	}
	var all stringSet
	for _, ms := range l.selectors {
		found, err := lookup(l, &storage.LabelHints{Limit: oneMore(l.limit)}, ms)
		if err != nil {
			return nil, err
		}
		all.add(found...)
	}
	return truncate(all.sorted(), l.limit), nil
}

// listRequest holds the parameters of the endpoints that list series, label names or label values.
type listRequest struct {
	selectors  [][]*labels.Matcher
	limit      int
	mint, maxt int64
	querier    storage.Querier
}

// newListRequest parses a lookup. The label argument is the label whose values are listed, or "".
func (a *API) newListRequest(q *query, r *http.Request, label string) (*listRequest, error) {
	start, end, err := parseAnyRange(r)
	if err != nil {
		return nil, err
	}
	l := &listRequest{mint: start.UnixMilli(), maxt: end.UnixMilli()}
	if l.limit, err = limitParam(r); err != nil {
		return nil, err
	}
	if l.selectors, err = a.selectors(q, r); err != nil {
		return nil, err
	}
	for _, ms := range l.selectors {
		if !metricuse.IsSearch(label, ms) {
			q.noteSelector(ms)
		}
	}
	if l.maxt < l.mint { // Prometheus accepts an end before the start here, and returns an empty result
		l.querier = storage.NoopQuerier()
		return l, nil
	}
	l.querier, err = q.Querier(l.mint, l.maxt)
	return l, err
}

// oneMore returns limit+1, so that the caller can detect truncation. A limit of 0 stays unlimited.
func oneMore(limit int) int {
	if limit == 0 {
		return 0
	}
	return limit + 1
}

func truncate[T any](all []T, limit int) *response {
	if limit > 0 && len(all) > limit {
		return &response{data: all[:limit], warnings: []string{truncatedText}}
	}
	return &response{data: all}
}

// addRetentionInfo adds info messages that state which times were read from the bucket or, if the
// node does not read it, that the query reaches further back than the tenant's local retention.
func (a *API) addRetentionInfo(q *query, out *response) {
	out.infos = append(out.infos, q.bucket.infos(a.cfg.History.HasGateways())...)
	out.bucketUnread = q.bucket.unread.Load()
	if q.readsBucket() || q.scope.all || q.oldest <= minTime.UnixMilli() {
		return
	}
	var retention int64 // the shortest; 0 means forever
	for _, id := range q.scope.configured(q.state) {
		if own := q.state.TenantConfig(q.state.Tenant(id)).Retention; state.ShorterRetention(own, retention) {
			retention = own
		}
	}
	if since := a.cfg.Now().UnixMilli() - retention; retention > 0 && q.oldest < since {
		out.infos = append(out.infos, "samples before "+timeText(since)+" are beyond the local retention: if they were uploaded to the bucket, query them through a Store Gateway or with the setting history=read")
	}
}
