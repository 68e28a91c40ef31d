package prom

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/stats"
)

// result is the data of an answer to a query.
type result struct {
	ResultType parser.ValueType `json:"resultType"`
	Result     parser.Value     `json:"result"`
	// Stats is what the parameter `stats` asks for; nil without it.
	Stats stats.QueryStats `json:"stats,omitempty"`
}

// maxNotes bounds the warnings and the infos of the engine in an answer.
const maxNotes = 10

func (a *API) instant(ctx context.Context, q *query, r *http.Request) (*answer, error) {
	at, err := timeParam(r, "time", a.cfg.Now())
	if err != nil {
		return nil, err
	}
	return a.evaluate(ctx, q, r, func(engine promql.QueryEngine, from storage.Queryable, opts promql.QueryOpts, text string) (promql.Query, error) {
		return engine.NewInstantQuery(ctx, from, opts, text, at)
	})
}

func (a *API) rangeQuery(ctx context.Context, q *query, r *http.Request) (*answer, error) {
	for _, name := range []string{"start", "end", "step"} {
		if r.FormValue(name) == "" {
			return nil, badParam(name, errors.New("it is required"))
		}
	}
	start, end, err := span(r)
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
	return a.evaluate(ctx, q, r, func(engine promql.QueryEngine, from storage.Queryable, opts promql.QueryOpts, text string) (promql.Query, error) {
		return engine.NewRangeQuery(ctx, from, opts, text, start, end, step)
	})
}

// evaluate runs a query. The points of its result belong to the engine until the answer is
// closed.
func (a *API) evaluate(ctx context.Context, q *query, r *http.Request,
	prepare func(engine promql.QueryEngine, from storage.Queryable, opts promql.QueryOpts, text string) (promql.Query, error),
) (*answer, error) {
	limit, err := limitParam(r)
	if err != nil {
		return nil, err
	}
	lookback := time.Duration(0)
	if v := r.FormValue("lookback_delta"); v != "" {
		if lookback, err = parseDuration(v); err != nil {
			return nil, badParam("lookback_delta", err)
		}
	}
	if _, err := a.parse(q, r); err != nil {
		return nil, err
	}
	text, wanted := r.FormValue("query"), r.FormValue("stats")
	m := &meter{ctx: ctx, query: q}
	pq, err := prepare(a.engines.withMaxSamples(int(a.limits().Samples)), m, promql.NewPrometheusQueryOpts(wanted == "all", lookback, nil), text)
	if err != nil {
		return nil, badParam("query", err)
	}
	if err := m.start(pq.Statement().(*parser.EvalStmt)); err != nil {
		pq.Close()
		return nil, err
	}
	res := pq.Exec(ctx)
	if res.Err != nil {
		pq.Close()
		return nil, res.Err
	}
	out := &answer{done: pq.Close}
	out.warnings, out.infos = res.Warnings.AsStrings(text, maxNotes, maxNotes)
	value, cut := truncateValue(res.Value, limit)
	if cut {
		out.warnings = append(out.warnings, truncatedText)
	}
	data := result{ResultType: value.Type(), Result: value}
	if wanted != "" {
		data.Stats = stats.NewQueryStats(pq.Stats())
	}
	out.data = data
	return out, nil
}

const truncatedText = "results truncated due to limit"

// truncateValue cuts a result to at most limit series; 0 means no limit.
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

// firstOf returns at most limit elements, and whether there are more. A nil list becomes
// an empty one, which is [] in JSON and not null.
func firstOf[S ~[]E, E any](all S, limit int) (S, bool) {
	if limit > 0 && len(all) > limit {
		return all[:limit], true
	}
	if all == nil {
		all = S{}
	}
	return all, false
}

func (a *API) series(ctx context.Context, q *query, r *http.Request) (*answer, error) {
	if len(r.Form["match[]"]) == 0 {
		return nil, apiError{http.StatusBadRequest, "bad_data", errors.New("no match[] parameter provided")}
	}
	l, err := a.newListRequest(q, r)
	if err != nil {
		return nil, err
	}
	defer l.querier.Close()
	if err := q.chargeSelects(len(l.selectors)); err != nil {
		return nil, err
	}
	hints := &storage.SelectHints{Start: l.mint, End: l.maxt, Func: "series", Limit: oneMore(l.limit)}
	sets := make([]storage.SeriesSet, 0, len(l.selectors))
	for _, ms := range l.selectors {
		if err := errors.Join(ctx.Err(), q.failure()); err != nil {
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

func (a *API) labelNames(ctx context.Context, q *query, r *http.Request) (*answer, error) {
	return a.labelStrings(q, r, func(l *listRequest, hints *storage.LabelHints, ms []*labels.Matcher) ([]string, error) {
		names, _, err := l.querier.LabelNames(ctx, hints, ms...)
		return names, err
	})
}

// labelValues makes the handler for the values of the label in the path.
func labelValues(name string) handler {
	return func(a *API, ctx context.Context, q *query, r *http.Request) (*answer, error) {
		name := model.UnescapeName(name, model.ValueEncodingEscaping)
		if !model.UTF8Validation.IsValidLabelName(name) {
			return nil, apiError{http.StatusBadRequest, "bad_data", fmt.Errorf("invalid label name: %q", name)}
		}
		return a.labelStrings(q, r, func(l *listRequest, hints *storage.LabelHints, ms []*labels.Matcher) ([]string, error) {
			values, _, err := l.querier.LabelValues(ctx, name, hints, ms...)
			return values, err
		})
	}
}

// labelStrings answers with the names or values that ask returns, which is called for each
// selector, or once without selectors.
func (a *API) labelStrings(q *query, r *http.Request,
	ask func(l *listRequest, hints *storage.LabelHints, ms []*labels.Matcher) ([]string, error),
) (*answer, error) {
	l, err := a.newListRequest(q, r)
	if err != nil {
		return nil, err
	}
	defer l.querier.Close()
	if len(l.selectors) == 0 {
		l.selectors = [][]*labels.Matcher{nil}
	}
	var all stringSet
	for _, ms := range l.selectors {
		found, err := ask(l, &storage.LabelHints{Limit: oneMore(l.limit)}, ms)
		if err != nil {
			return nil, err
		}
		all.add(found...)
	}
	return truncate(all.sorted(), l.limit), nil
}

// listRequest are the parameters of endpoints that list series, label names or label values.
type listRequest struct {
	selectors  [][]*labels.Matcher
	limit      int
	mint, maxt int64
	querier    storage.Querier
}

func (a *API) newListRequest(q *query, r *http.Request) (*listRequest, error) {
	start, end, err := anySpan(r)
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
	if l.maxt < l.mint { // Prometheus accepts this here; it contains no sample
		l.querier = storage.NoopQuerier()
		return l, nil
	}
	l.querier, err = q.Querier(l.mint, l.maxt)
	return l, err
}

// oneMore is a limit that shows whether something was cut.
func oneMore(limit int) int {
	if limit == 0 {
		return 0
	}
	return limit + 1
}

func truncate[T any](all []T, limit int) *answer {
	if limit > 0 && len(all) > limit {
		return &answer{data: all[:limit], warnings: []string{truncatedText}}
	}
	return &answer{data: all}
}

// addRetentionInfo tells who reads older samples than this cluster keeps where to find them.
func (a *API) addRetentionInfo(q *query, out *answer) {
	if q.scope.all || q.oldest <= minTime.UnixMilli() {
		return
	}
	keep := q.state.TenantConfig(q.state.Tenant(q.scope.tenant)).Retention
	if since := a.cfg.Now().UnixMilli() - keep; keep > 0 && q.oldest < since {
		out.infos = append(out.infos, "samples before "+timeText(since)+" are beyond the local retention: if they were shipped, only a Store Gateway has them")
	}
}
