package prom

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// RuleReads implements ruler.Reader. The ruler obtains one read point for all queries of a group, and has its own
// concurrency limit. Memory is shared with other queries.
type RuleReads struct {
	API      *API
	isResult func(metric string) bool // nil unless the reads include the tenants in rules.also
}

// Instant implements ruler.Reader. An incomplete result fails only its rule if it remains incomplete while the
// tenant's recent samples are readable.
func (r RuleReads) Instant(ctx context.Context, tenant, text string, at time.Time, unwritten ruler.Unwritten) (promql.Vector, string, error) {
	evaluate := func(a *API, ctx context.Context, q *query, req *http.Request) (*response, error) {
		return a.evaluate(ctx, q, req, func(engine promql.QueryEngine, from storage.Queryable, opts promql.QueryOpts, text string) (promql.Query, error) {
			return engine.NewInstantQuery(ctx, unwritten.AddTo(from, q.strategy.reduce, q.scope.readsStoredLabels), opts, text, at)
		})
	}
	for retried := false; ; retried = true {
		out, v, err := r.run(ctx, r.scopeOf(tenant), evaluate, url.Values{"query": {text}})
		if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) { // the query may have waited for frozen members
			err = cmp.Or(r.CheckRecent(context.WithoutCancel(ctx), tenant, at), err)
		}
		if errors.Is(err, budget.ErrGateFull) {
			err = fmt.Errorf("%w: %w", ruler.ErrUnavailable, err)
		}
		if err != nil {
			return nil, "", err
		}
		vector, err := copyVector(out.data.(result))
		out.close()
		if len(v.missing) == 0 {
			return vector, strings.Join(v.warnings().texts(), "; "), err
		}
		if v.outdated || v.memberBusy {
			return nil, "", unavailable(v)
		}
		if err := r.CheckRecent(ctx, tenant, at); err != nil {
			return nil, "", err
		}
		if retried || v.lost || v.failedBucket != nil {
			return nil, "", v.incompleteError()
		}
	}
}

// CheckRecent implements ruler.Reader.
func (r RuleReads) CheckRecent(ctx context.Context, tenant string, at time.Time) error {
	none := labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "muster:no_such_series")
	own := RuleReads{API: r.API} // another tenant's outage fails only the rules that select it
	return own.Select(ctx, tenant, at.Add(-ruler.MaxCatchUp).UnixMilli(), at.UnixMilli(), func(storage.Series) error { return nil }, none)
}

// Select implements ruler.Reader.
func (r RuleReads) Select(ctx context.Context, tenant string, mint, maxt int64, visit func(storage.Series) error, ms ...*labels.Matcher) error {
	read := func(_ *API, ctx context.Context, q *query, _ *http.Request) (*response, error) {
		from := &querier{query: q, mint: mint, maxt: maxt}
		defer from.Close()
		set := from.Select(ctx, false, nil, ms...)
		for set.Next() {
			if err := visit(set.At()); err != nil {
				return nil, err
			}
		}
		return &response{}, cmp.Or(set.Err(), q.Failure(), ctx.Err())
	}
	ctx, cancel := context.WithTimeout(ctx, r.API.limits().Timeout)
	defer cancel()
	s := r.scopeOf(tenant)
	s.membersOnly = true
	out, v, err := r.run(ctx, s, read, url.Values{})
	if err != nil && ctx.Err() != nil || errors.Is(err, budget.ErrGateFull) {
		return fmt.Errorf("%w: %w", ruler.ErrUnavailable, err)
	}
	if err != nil {
		return err
	}
	out.close()
	if len(v.missing) > 0 && (!v.lost || v.unavailable) {
		return unavailable(v)
	}
	return nil
}

func (r RuleReads) run(ctx context.Context, s scope, h handler, form url.Values) (*response, completeness, error) {
	s.forRule = true
	return r.API.run(ctx, s, endpoint{handler: h}, &http.Request{Form: form}, nil)
}

func unavailable(v completeness) error {
	return fmt.Errorf("%w: %w", ruler.ErrUnavailable, v.incompleteError())
}

// copyVector returns a result in memory that the query does not own.
func copyVector(r result) (promql.Vector, error) {
	switch value := r.Result.(type) {
	case promql.Scalar:
		return promql.Vector{{T: value.T, F: value.V}}, nil
	case promql.Vector:
		vector := make(promql.Vector, len(value))
		for i, s := range value {
			vector[i] = promql.Sample{Metric: s.Metric.Copy(), T: s.T, F: s.F}
			if s.H != nil {
				vector[i].H = s.H.Copy()
			}
		}
		return vector, nil
	default:
		return nil, fmt.Errorf("the expression returns a %s, but a rule needs an instant vector or a scalar", r.ResultType)
	}
}
