package prom

import (
	"context"

	"github.com/muster-metrics/muster/api/prom/estimate"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

const (
	// precheckSeriesBytes exceeds the memory per series of common instant queries. A tenant whose head
	// series all fit at this cost is spared the precheck's second index lookup.
	precheckSeriesBytes = 4 << 10
	// precheckMillis limits the precheck to the end of the selected range, and thus to few blocks.
	precheckMillis = 5 * 60 * 1000
)

// precheck fails the query if this node's index proves that a selector has too many series. It reads
// no chunks and asks no member. It ignores storage errors, which the actual read reports.
func (q *query) precheck(ctx context.Context, req *peerpb.SelectRequest, reducer *reducer) {
	cfg := q.api.cfg
	key := tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}
	limit := cfg.Memory.MaxPerRead()
	if limit == 0 || cfg.HeadSeries == nil || int64(cfg.HeadSeries(key))*precheckSeriesBytes <= limit {
		return
	}
	forecast := estimate.SelectorOf(ctx).NewForecast()
	if forecast == nil {
		return
	}
	ms, err := budget.ParseMatchers(nil, req.Matchers, read.MatchTypes) // charged when the expression was parsed
	if err != nil {
		return
	}
	hints := read.SelectHints(&peerpb.SelectRequest{MinTime: max(req.MinTime, req.MaxTime-precheckMillis), MaxTime: req.MaxTime, SkipChunks: true})
	data, _, err := cfg.Local.Open(ctx, key, hints.Start, hints.End)
	if err != nil {
		return
	}
	defer cfg.Local.Release(data, key)
	lookups := q.account.Part()
	defer lookups.Close()
	set := lookups.Querier(data).Select(ctx, false, hints, ms...)
	for count := int64(1); ctx.Err() == nil && set.Next(); count++ {
		series := dedup.Series{Lset: set.At().Labels()}
		size := int64(dedup.SeriesCost + dedup.ChunkCost)
		if reducer != nil {
			series.Lset = reducer.reduceLabels(series.Lset)
			size = reducedSeriesCost
		}
		if forecast.Add(&series, size+selectedSize(series.Lset)) != nil {
			q.selected.Add(count)
			return
		}
	}
}
