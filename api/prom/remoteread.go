package prom

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/api/remoteread"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// decodeRemoteRead decodes a remote read request and returns the handler that answers it. It
// replaces r.Form with the equivalent parameters, which the list of running queries shows. That
// drops partial_response, because the protocol cannot mark a result as partial.
func decodeRemoteRead(r *http.Request, account *budget.Account) (handler, error) {
	req, err := remoteread.Decode(r, account)
	switch {
	case errors.Is(err, budget.ErrMemory):
		return nil, tooLarge(err)
	case errors.Is(err, remoteread.ErrRequestTooLarge):
		return nil, apiError{http.StatusRequestEntityTooLarge, "bad_data", err}
	case errors.Is(err, remoteread.ErrEncoding):
		return nil, apiError{http.StatusUnsupportedMediaType, "bad_data", err}
	case err != nil:
		return nil, apiError{http.StatusBadRequest, "bad_data", err}
	}
	r.Form = url.Values{"timeout": r.Form["timeout"]}
	start, end := req.Queries[0].Start, req.Queries[0].End
	for _, one := range req.Queries {
		start, end = min(start, one.Start), max(end, one.End)
		r.Form.Add("match[]", one.Selector())
	}
	r.Form.Set("start", strconv.FormatFloat(float64(start)/1000, 'f', 3, 64))
	r.Form.Set("end", strconv.FormatFloat(float64(end)/1000, 'f', 3, 64))
	return func(a *API, ctx context.Context, q *query, r *http.Request) (*response, error) {
		if !q.scope.forCopy || !r.URL.Query().Has(stampRangeParam) {
			return a.remoteRead(ctx, q, req)
		}
		stamp, err := q.fetchRangeStamp(ctx, r)
		if err != nil {
			return nil, err
		}
		out, err := a.remoteRead(ctx, q, req)
		if err != nil {
			return nil, err
		}
		stamp.attach(out)
		return out, nil
	}, nil
}

// remoteRead runs the queries of a remote read request one after another, and encodes their results.
func (a *API) remoteRead(ctx context.Context, q *query, req *remoteread.Request) (*response, error) {
	matchers := make([][]*labels.Matcher, len(req.Queries))
	for i, one := range req.Queries {
		var err error
		if matchers[i], err = q.remoteReadMatchers(one.Matchers); err != nil {
			f := apiErrorOf(err)
			return nil, apiError{f.status, f.kind, fmt.Errorf("query %d: %w", i+1, err)}
		}
		if !one.LabelsOnly || !metricuse.IsSearch("", matchers[i]) {
			q.noteSelector(matchers[i])
		}
	}
	out := remoteread.NewResponse(req, q.state.QuerySettings().Samples, q.account)
	forMatchers := q.account.Charged()
	for i, one := range req.Queries {
		if err := q.addRemoteRead(ctx, out, one, matchers[i]); err != nil {
			return nil, err
		}
		q.account.Refund(q.account.Charged() - forMatchers - out.Charged()) // the selected series are no longer in memory
	}
	return &response{data: out}, nil
}

// remoteReadMatchers compiles the matchers of one query. The limits on regular expressions apply to
// all queries of the request together.
func (q *query) remoteReadMatchers(in []*prompb.LabelMatcher) ([]*labels.Matcher, error) {
	for _, m := range in {
		if m.Type == prompb.LabelMatcher_RE || m.Type == prompb.LabelMatcher_NRE {
			if _, err := q.patterns.Add(m.Value); err != nil {
				return nil, tooLarge(err)
			}
		}
	}
	ms, err := budget.ParseMatchers(nil, in, remoteread.MatchTypes)
	if err != nil {
		return nil, apiError{http.StatusBadRequest, "bad_data", errors.New(statusText(err))}
	}
	return ms, nil
}

// addRemoteRead selects the series of one query and adds them to out. It closes the querier, so that
// a slow client does not keep blocks open.
func (q *query) addRemoteRead(ctx context.Context, out *remoteread.Response, one remoteread.Query, ms []*labels.Matcher) error {
	hints := &storage.SelectHints{Start: max(one.Start, minTime.UnixMilli()), End: min(one.End, maxTime.UnixMilli())}
	if hints.End < hints.Start {
		return out.Add(ctx, one, storage.EmptySeriesSet())
	}
	if one.LabelsOnly {
		hints.Func = "series"
	}
	from, err := q.Querier(hints.Start, hints.End)
	if err != nil {
		return err
	}
	defer from.Close()
	return out.Add(ctx, one, from.Select(ctx, true, hints, ms...))
}
