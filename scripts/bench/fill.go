package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	// fillRounds is the number of samples per series in one request. It is large, so that labels
	// are rarely sent and looked up. The samples span only half an hour, because a TSDB accepts
	// in-order samples only up to an hour older than its newest sample.
	fillRounds = 120
	// fillSamples is the maximum number of samples in a request.
	fillSamples = 20_000
)

// fill writes the given number of samples (rounds) to each series, in time order, beginning at the
// start timestamp.
func fill(ctx context.Context, o options, s *server, series []int, start int64, rounds int) error {
	began := time.Now()
	for from := 0; from < rounds; from += fillRounds {
		to, turn := min(from+fillRounds, rounds), 0
		work, ctx := errgroup.WithContext(ctx)
		work.SetLimit(o.inFlight)
		for part := range slices.Chunk(series, fillSamples/(to-from)) {
			target := s.targets[turn%len(s.targets)]
			turn++
			work.Go(func() error {
				var req prompb.WriteRequest
				for _, i := range part {
					samples := make([]prompb.Sample, 0, to-from)
					for round := from; round < to; round++ {
						samples = append(samples, prompb.Sample{Value: load.Value(i, round), Timestamp: start + int64(round)*step})
					}
					req.Timeseries = append(req.Timeseries, prompb.TimeSeries{Labels: load.SeriesLabels(i, o.labels), Samples: samples})
				}
				return post(ctx, target, &req)
			})
			if ctx.Err() != nil {
				break
			}
		}
		if err := work.Wait(); err != nil {
			return fmt.Errorf("fill %s: %w", s.name, err)
		}
	}
	progress("%s: filled in %v", s.name, time.Since(began).Round(time.Second))
	return fleet.Rest(ctx, time.Second) // the last replica may still be writing
}

// post repeats a request until it is acknowledged, as a sender does.
func post(ctx context.Context, to load.Target, req *prompb.WriteRequest) error {
	raw, err := req.Marshal()
	if err != nil {
		return err
	}
	return postBody(ctx, to, snappy.Encode(nil, raw))
}

// postBody is like post, for a compressed request.
func postBody(ctx context.Context, to load.Target, body []byte) error {
	attempt := -1
	return fleet.AwaitWithin(ctx, time.Minute, 200*time.Millisecond, func(ctx context.Context) error {
		attempt++
		if status, says := fleet.Post(ctx, client, to.URL, tenant, body, attempt); status/100 != 2 {
			return fmt.Errorf("%d %s", status, says)
		}
		return nil
	})
}
