package store

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// Exemplars streams the exemplars of the series that the query selects, tenant by tenant, sorted by
// labels within each tenant. A Querier strips matchers on external labels before it sends the
// request, so a caller receives the exemplars of every tenant that it may read. Only a certificate
// that is bound to a tenant restricts this.
func (s *Server) Exemplars(in *storepb.ExemplarsRequest, stream grpc.ServerStreamingServer[storepb.ExemplarsResponse]) error {
	ctx := stream.Context()
	views, err := s.visibleTenants(ctx)
	if err != nil {
		return err
	}
	account := s.openAccount(ctx)
	defer account.Close()
	if err := querylimit.AddExpressions(&budget.Patterns{Account: account}, in.Query); errors.Is(err, budget.ErrMemory) {
		return budget.StatusError(ctx, "parse the query", err)
	} else if err != nil {
		return status.Errorf(codes.InvalidArgument, "query: %v", err)
	}
	expr, err := s.parser.ParseExpr(in.Query)
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "query: %v", err)
	}
	selectors := parser.ExtractSelectors(expr)
	leave, err := s.waitTurn(ctx)
	if err != nil {
		return err
	}
	defer leave()
	to := &chargedStream[storepb.ExemplarsResponse]{stream, budget.Stream{Account: account}}
	for _, v := range views {
		if err := s.exemplarsOf(ctx, v, selectors, in, to); err != nil {
			return err
		}
	}
	return nil
}

// exemplarsOf sends the exemplars of one tenant. Blocks contain no exemplars, so the stores of
// departed nodes are skipped.
func (s *Server) exemplarsOf(ctx context.Context, v tenantView, selectors [][]*labels.Matcher, in *storepb.ExemplarsRequest, stream *chargedStream[storepb.ExemplarsResponse]) error {
	mapper := newLabelMapper(v.external, nil)
	var inner [][]*labels.Matcher
	for _, ms := range selectors {
		if own, ok := splitExternal(ms, v.external); ok && len(own) > 0 {
			for _, part := range mapper.names.Split(own, "") {
				inner = append(inner, part.Matchers)
			}
		}
	}
	if len(inner) == 0 {
		return nil
	}
	found, err := v.data.Exemplars(ctx, v.key, in.Start, in.End, inner...)
	if err != nil {
		return s.warn(ctx, fmt.Sprintf("tenant %s: %v", v.key.Tenant, err), in.PartialResponseStrategy, func(text string) error {
			return stream.Send(&storepb.ExemplarsResponse{Result: &storepb.ExemplarsResponse_Warning{Warning: text}})
		})
	}
	for k := range found {
		found[k].SeriesLabels = mapper.apply(found[k].SeriesLabels)
	}
	slices.SortFunc(found, func(a, b exemplar.QueryResult) int { return labels.Compare(a.SeriesLabels, b.SeriesLabels) })
	for _, one := range found {
		if err := stream.Send(exemplarsPB(one)); err != nil {
			return budget.StatusError(ctx, "send exemplars", err)
		}
	}
	return nil
}

// warn sends a warning about missing data, or fails the call if the caller has disabled partial
// responses.
func (s *Server) warn(ctx context.Context, text string, strategy storepb.PartialResponseStrategy, send func(string) error) error {
	if ctx.Err() != nil {
		return status.FromContextError(ctx.Err()).Err()
	}
	if abortsOnWarning(false, strategy) {
		return status.Error(codes.Aborted, text)
	}
	if err := send(text); err != nil {
		return budget.StatusError(ctx, "send a warning", err)
	}
	return nil
}

func exemplarsPB(one exemplar.QueryResult) *storepb.ExemplarsResponse {
	data := &storepb.ExemplarData{SeriesLabels: &storepb.LabelSet{Labels: labelsPB(one.SeriesLabels)}}
	for _, e := range one.Exemplars {
		data.Exemplars = append(data.Exemplars, &storepb.Exemplar{
			Labels: &storepb.LabelSet{Labels: labelsPB(e.Labels)}, Value: e.Value, Ts: e.Ts,
		})
	}
	return &storepb.ExemplarsResponse{Result: &storepb.ExemplarsResponse_Data{Data: data}}
}
