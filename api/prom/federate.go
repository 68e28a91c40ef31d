package prom

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"unsafe"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/api/federate"
)

const federatePath = "/federate"

// federatedCost is the memory in bytes of one sample in a growing list.
const federatedCost = 3 * int64(unsafe.Sizeof(promql.Sample{}))

var federateEndpoint = endpoint{name: "federate", handler: (*API).federate, neverPartial: true, filters: true}

// federate returns the newest sample within the lookback of each series that matches a selector.
func (a *API) federate(ctx context.Context, q *query, r *http.Request) (*response, error) {
	selectors, err := a.selectors(q, r)
	if err != nil {
		return nil, err
	}
	if err := q.ChargeSelects(len(selectors)); err != nil {
		return nil, err
	}
	now := a.cfg.Now()
	from := &querier{query: q, mint: now.Add(-defaultLookback).UnixMilli(), maxt: now.UnixMilli()}
	defer from.Close()
	var sets []storage.SeriesSet
	for _, ms := range selectors {
		if err := cmp.Or(ctx.Err(), q.Failure()); err != nil {
			return nil, err
		}
		q.noteSelector(ms)
		sets = append(sets, from.Select(ctx, false, nil, ms...))
	}
	out := federate.NewResponse(r.Header)
	for _, set := range sets {
		if err := q.addNewestSamples(ctx, out, set); err != nil {
			return nil, err
		}
	}
	if limit := a.limits().Samples; int64(out.Finish()) > limit {
		return nil, tooLarge(fmt.Errorf("the selectors match more than %d series: select fewer series, or see the setting query_samples", limit))
	}
	if q.charge(out.SendBytes()) != nil {
		return nil, q.Failure()
	}
	return &response{data: out}, nil
}

func (q *query) addNewestSamples(ctx context.Context, out *federate.Response, set storage.SeriesSet) error {
	var it chunkenc.Iterator
	for ctx.Err() == nil && set.Next() {
		it = set.At().Iterator(it)
		sample, found := newestSample(it)
		if err := it.Err(); err != nil {
			return promql.ErrStorage{Err: err}
		}
		if !found {
			continue
		}
		size := federatedCost
		if sample.H != nil {
			size += 2 * int64(sample.H.Size()) // an earlier sample may have needed larger slices
		}
		if q.charge(size) != nil {
			return q.Failure()
		}
		sample.Metric = set.At().Labels()
		out.Add(sample)
	}
	return cmp.Or(ctx.Err(), set.Err())
}

// newestSample returns false if there is no sample, or if the newest is a stale marker.
func newestSample(it chunkenc.Iterator) (s promql.Sample, found bool) {
	for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
		if kind == chunkenc.ValFloat {
			s.H = nil
			s.T, s.F = it.At()
			found = !value.IsStaleNaN(s.F)
			continue
		}
		s.T, s.H = it.AtFloatHistogram(cmp.Or(s.H, new(histogram.FloatHistogram))) // with nil, it would share the iterator's slices
		found = !value.IsStaleNaN(s.H.Sum)
	}
	return s, found
}
