package read

import (
	"context"

	"github.com/prometheus/prometheus/storage"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// inSlots returns a context to pass to Select and a wrapper for its result. Together they filter
// out the series that are not in the request's slots.
func inSlots(ctx context.Context, req *peerpb.SelectRequest) (context.Context, func(storage.ChunkSeriesSet) storage.ChunkSeriesSet, error) {
	if req.Slots == nil {
		return ctx, func(all storage.ChunkSeriesSet) storage.ChunkSeriesSet { return all }, nil
	}
	slots := ring.SlotSet{Total: int(req.Slots.Total), Bits: req.Slots.Set}
	has, err := slots.SeriesOf(req.Tenant)
	if err != nil {
		return nil, nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if !slots.Full() { // the filter needs its own scan of each block
		ctx = tsdb.WithHashFilter(ctx, has)
	}
	return ctx, func(all storage.ChunkSeriesSet) storage.ChunkSeriesSet {
		return &slotSeries{ChunkSeriesSet: all, has: has, throttle: pace.Throttle{Yields: true}}
	}, nil
}

// slotSeries filters a series set by label hash. It is used only for repair and copying, so it is
// throttled to give writes priority.
type slotSeries struct {
	storage.ChunkSeriesSet
	has      func(labels uint64) bool
	throttle pace.Throttle
	current  storage.ChunkSeries
}

func (s *slotSeries) At() storage.ChunkSeries { return s.current }

func (s *slotSeries) Next() bool {
	for s.ChunkSeriesSet.Next() {
		s.throttle.Wait()
		s.current = s.ChunkSeriesSet.At()
		if s.has(s.current.Labels().Hash()) {
			return true
		}
	}
	return false
}
