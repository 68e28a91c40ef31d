package aged

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// WriteInterval is the time between two requests of a Sender that has caught up. Each has one scrape of one host.
const WriteInterval = time.Duration(scrapeGap) * time.Millisecond

// Post sends a compressed remote write request, and returns nil if it is acknowledged.
type Post func(ctx context.Context, body []byte) error

// Sender writes samples in the order of their timestamps.
type Sender struct {
	source  source
	post    Post
	start   int64
	present atomic.Int64
	acked   map[string]int64 // samples by metric name, without stale markers

	seriesPerRequest int
}

// NewSender returns a Sender of the samples that follow the dataset.
func (d Dataset) NewSender(post Post) *Sender { return d.senderFrom(d.End, post) }

// Send writes the dataset's own samples.
func (d Dataset) Send(ctx context.Context, post Post) error {
	s := d.senderFrom(d.start, post)
	if err := s.sendUntil(ctx, d.denseFrom, day); err != nil {
		return err
	}
	return s.sendUntil(ctx, d.End, hour)
}

func (d Dataset) senderFrom(start int64, post Post) *Sender {
	s := &Sender{source: d.source(), post: post, start: start, acked: map[string]int64{}}
	s.seriesPerRequest = len(s.source)
	s.source.skip(start)
	s.present.Store(start)
	return s
}

// Present returns the time, in Unix milliseconds, up to which all samples are acknowledged. The result of a query
// that ends no later is final, so it can be compared between systems while the Sender runs.
func (s *Sender) Present() int64 { return s.present.Load() }

// CatchUp writes the scrapes that are due.
func (s *Sender) CatchUp(ctx context.Context) error {
	return s.sendUntil(ctx, floor(time.Now().UnixMilli(), scrapeGap), 5*minute)
}

// SendNext writes the samples of the next period. All samples of a series are in the same request.
func (s *Sender) SendNext(ctx context.Context, period time.Duration) error {
	return s.sendUntil(ctx, s.Present()+period.Milliseconds(), period.Milliseconds())
}

// Run writes each scrape when it is due, until stop is closed or a write fails.
func (s *Sender) Run(ctx context.Context, stop <-chan struct{}) error {
	for {
		select {
		case <-stop:
			return nil
		case <-time.After(time.Until(time.UnixMilli(s.Present() + scrapeGap))):
			if err := s.CatchUp(ctx); err != nil {
				return err
			}
		}
	}
}

// AwaitWrite waits until Run has written another scrape.
func (s *Sender) AwaitWrite(ctx context.Context) error {
	for before := s.Present(); s.Present() == before; {
		if err := fleet.Rest(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

func (s *Sender) sendUntil(ctx context.Context, end, perRequest int64) error {
	for s.Present() < end {
		next := min(end, s.Present()+perRequest)
		for part := range slices.Chunk(s.source, s.seriesPerRequest) {
			if err := s.send(ctx, part, next); err != nil {
				return err
			}
		}
		s.present.Store(next)
	}
	return nil
}

// send writes the samples of some series before end, in one request.
func (s *Sender) send(ctx context.Context, part source, end int64) error {
	var req prompb.WriteRequest
	for _, one := range part {
		var samples []prompb.Sample
		for at, v := range one.until(end) {
			samples = append(samples, prompb.Sample{Timestamp: at, Value: v})
		}
		if len(samples) > 0 {
			req.Timeseries = append(req.Timeseries, prompb.TimeSeries{Labels: prompb.FromLabels(one.labels, nil), Samples: samples})
		}
	}
	raw, err := req.Marshal()
	if err != nil {
		return err
	}
	if err := s.post(ctx, snappy.Encode(nil, raw)); err != nil {
		return err
	}
	for _, sent := range req.Timeseries {
		kept := slices.DeleteFunc(sent.Samples, func(p prompb.Sample) bool { return value.IsStaleNaN(p.Value) })
		s.acked[sent.Labels[0].Value] += int64(len(kept)) // __name__ sorts first
	}
	return nil
}

// CountBack checks that instant queries count exactly the acknowledged samples, and returns their number. Run must
// have returned.
func (s *Sender) CountBack(query func(expr string, at time.Time) (int64, error)) (total int64, _ error) {
	for name, acked := range s.acked {
		counted, err := query(fmt.Sprintf("sum(count_over_time(%s[%dms]))", name, s.Present()-s.start), time.UnixMilli(s.Present()))
		if err != nil {
			return 0, err
		}
		if counted != acked {
			return 0, fmt.Errorf("%d samples of %s were acknowledged, but a query counts %d", acked, name, counted)
		}
		total += counted
	}
	return total, nil
}
