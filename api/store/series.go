package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// maxBatch is the maximum number of series in one message. A Querier requests 64.
const maxBatch = 10_000

// seriesQuery is a parsed SeriesRequest.
type seriesQuery struct {
	mint, maxt int64
	matchers   []*labels.Matcher
	drop       []string
	shard      *shard
	skipChunks bool
	limit      int
	batch      int
	account    *budget.Account // memory account of the call
}

func parseRequest(account *budget.Account, req *storepb.SeriesRequest) (*seriesQuery, error) {
	matchers, err := budget.ParseMatchers(account, req.Matchers, matchTypes)
	if err != nil {
		return nil, err
	}
	sh, err := shardOf(req.ShardInfo)
	if err != nil {
		return nil, err
	}
	return &seriesQuery{
		mint: req.MinTime, maxt: req.MaxTime, account: account,
		matchers: matchers, drop: req.WithoutReplicaLabels, shard: sh,
		skipChunks: req.SkipChunks,
		limit:      int(min(max(0, req.Limit), math.MaxInt32)),
		batch:      int(min(max(1, req.ResponseBatchSize), maxBatch)),
	}, nil
}

// hints returns the TSDB hints for the query. Chunks at the edges of the time range are not trimmed
// and re-encoded. The limit is passed on only if no shard filters the TSDB's result.
func (r *seriesQuery) hints() *storage.SelectHints {
	h := &storage.SelectHints{Start: r.mint, End: r.maxt, DisableTrimming: true}
	if r.shard == nil {
		h.Limit = r.limit
	}
	if r.skipChunks {
		h.Func = "series"
	}
	return h
}

// Series streams every matching series, sorted by its labels including the external labels.
func (s *Server) Series(in *storepb.SeriesRequest, stream grpc.ServerStreamingServer[storepb.SeriesResponse]) error {
	ctx := stream.Context()
	views, err := s.visibleTenants(ctx)
	if err != nil {
		return err
	}
	account := s.openAccount(ctx)
	defer account.Close()
	req, err := parseRequest(account, in)
	if err != nil {
		return err
	}
	leave, err := s.waitTurn(ctx)
	if err != nil {
		return err
	}
	defer leave()
	if req.limit == 0 && req.shard == nil { // read ahead only if every series that the TSDB finds will be sent
		borrowed := s.openAccount(ctx) // charge read-ahead buffers separately, so that the call stays below the size up to which reads may exceed their tenant's memory allowance
		defer borrowed.Close()
		ctx = tsdb.WithReadAhead(ctx, borrowed, nil)
	}

	var open queriers
	defer func() {
		if err := open.Close(); err != nil {
			s.log.Warn("failed to close querier", "err", err)
		}
	}()
	sets, warnings, err := s.openTenants(ctx, &open, views, req)
	if err != nil {
		return err
	}
	if len(warnings) > 0 && abortsOnWarning(in.PartialResponseDisabled, in.PartialResponseStrategy) {
		return status.Error(codes.Aborted, warnings[0])
	}
	for _, w := range warnings {
		if err := stream.Send(&storepb.SeriesResponse{Result: &storepb.SeriesResponse_Warning{Warning: w}}); err != nil {
			return budget.StatusError(ctx, "send a warning", err)
		}
	}
	return s.sendSeries(ctx, sets, req, &chargedStream[storepb.SeriesResponse]{stream, budget.Stream{Account: req.account}})
}

// abortsOnWarning reports whether the caller has disabled partial responses.
func abortsOnWarning(disabled bool, strategy storepb.PartialResponseStrategy) bool {
	return disabled || strategy == storepb.PartialResponseStrategy_ABORT
}

// queriers holds the open queriers of one call. Series and chunks are valid until the queriers are
// closed.
type queriers []storage.ChunkQuerier

func (all queriers) Close() error {
	var errs []error
	for _, q := range all {
		errs = append(errs, q.Close())
	}
	return errors.Join(errs...)
}

// openTenants selects the series of every matching tenant. A tenant that cannot be read yet
// produces a warning, as do series that the Querier may count twice.
func (s *Server) openTenants(ctx context.Context, open *queriers, views []tenantView, req *seriesQuery) (sets []storage.ChunkSeriesSet, warnings []string, err error) {
	for _, v := range views {
		inner, ok := splitExternal(req.matchers, v.external)
		if !ok {
			continue
		}
		if len(inner) == 0 {
			return nil, nil, status.Error(codes.InvalidArgument, "no matchers specified (excluding external labels)")
		}
		if !req.skipChunks || !metricuse.IsSearch("", inner) {
			s.cfg.MetricUses.Note(v.key, inner)
		}
		if req.mint > req.maxt || v.data.Status(v.key).MinTime > req.maxt {
			continue
		}
		q, err := v.data.ChunkQuerier(v.key, req.mint, req.maxt)
		if err != nil {
			if ctx.Err() != nil {
				return nil, nil, budget.StatusError(ctx, "open", err)
			}
			warnings = append(warnings, fmt.Sprintf("tenant %s: %v", v.key.Tenant, err))
			continue
		}
		q = req.account.Querier(q)
		*open = append(*open, q)
		all, err := newLabelMapper(v.external, req.drop).selectSeries(ctx, q, req, inner)
		if err != nil {
			return nil, nil, budget.StatusError(ctx, "select from tenant "+v.key.Tenant, err)
		}
		sets = append(sets, all...)
		if twice, err := s.mayCountTwice(ctx, v, q, req, inner); err != nil {
			return nil, nil, budget.StatusError(ctx, "select from tenant "+v.key.Tenant, err)
		} else if twice {
			warnings = append(warnings, "tenant "+v.key.Tenant+": "+countsTwiceWarning)
		}
	}
	return sets, warnings, nil
}

// sendSeries merges the sets and sends their series. Series with identical labels are combined.
func (s *Server) sendSeries(ctx context.Context, sets []storage.ChunkSeriesSet, req *seriesQuery, to sender) error {
	out := frameWriter{to: to, batch: req.batch}
	sent := 0
	defer func() {
		s.metrics.series.Observe(float64(sent))
		s.metrics.chunks.Observe(float64(out.chunks))
	}()
	var it chunks.Iterator
	var all []chunks.Meta
	merged := storage.NewMergeChunkSeriesSet(sets, 0, storage.NewConcatenatingChunkSeriesMerger())
	for (req.limit == 0 || sent < req.limit) && merged.Next() {
		if err := ctx.Err(); err != nil {
			return status.FromContextError(err).Err()
		}
		next := merged.At()
		if !req.shard.contains(next.Labels()) {
			continue
		}
		all = all[:0]
		if !req.skipChunks {
			for it = next.Iterator(it); it.Next(); {
				all = append(all, it.At())
			}
			if err := it.Err(); err != nil {
				return budget.StatusError(ctx, "read the chunks of "+next.Labels().String(), err)
			}
			if len(all) == 0 {
				continue // the series has no chunks in the requested range
			}
			slices.SortStableFunc(all, func(a, b chunks.Meta) int { return cmp.Compare(a.MinTime, b.MinTime) })
		}
		if err := out.add(next.Labels(), all); err != nil {
			return budget.StatusError(ctx, "send series", err)
		}
		sent++
	}
	if err := merged.Err(); err != nil {
		return budget.StatusError(ctx, "read series", err)
	}
	if err := out.flush(); err != nil {
		return budget.StatusError(ctx, "send series", err)
	}
	return nil
}
