package steady

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/snappy"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	// Tenant is the tenant of all requests.
	Tenant = "bench"
	// requestSamples is the default of Prometheus 3.
	requestSamples = 2000
	// queuedSamples is how far a receiver may fall behind before it delays the others.
	queuedSamples = 6_400_000
	// retryPause and maxRetries are for one request.
	retryPause = time.Second
	maxRetries = 300
)

// Load is a set of targets. Labels and values depend only on the time.
type Load struct {
	Series int
	// Epoch precedes all samples.
	Epoch time.Time
}

// Scrapes selects the samples to send. The targets' scrapes are spread over one Interval.
type Scrapes struct {
	From  time.Time
	Every time.Duration
	Count int
	// Batch is the number of a series' samples in one request.
	Batch int
	// Live makes each request wait for the time of its samples.
	Live bool
	// Stop, if it is closed, ends the scrapes early.
	Stop <-chan struct{}
}

// Receiver is a system that gets all samples, one request at a time.
type Receiver struct {
	Name string
	URLs []string
	// Acknowledged counts samples without stale markers, and Retries counts failed requests.
	Acknowledged, Retries atomic.Int64
}

type request struct {
	body    []byte
	samples int
}

// Send sends the scrapes to all receivers, and returns when they have acknowledged them.
func (l Load) Send(ctx context.Context, s Scrapes, to ...*Receiver) error {
	work, ctx := errgroup.WithContext(ctx)
	var queues []chan request
	for _, r := range to {
		queue := make(chan request, queuedSamples/max(requestSamples, s.Batch*targetSeries))
		queues = append(queues, queue)
		work.Go(func() error { return r.receive(ctx, queue) })
	}
	for req := range l.requests(ctx, s) {
		for _, queue := range queues {
			select {
			case queue <- req:
			case <-ctx.Done():
			}
		}
	}
	for _, queue := range queues {
		close(queue)
	}
	return work.Wait()
}

// requests yields the requests in order, until ctx ends.
func (l Load) requests(ctx context.Context, s Scrapes) func(yield func(request) bool) {
	return func(yield func(request) bool) {
		targets := make([]target, l.Series/targetSeries)
		var raw []byte
		samples := 0
		for round := 0; round < s.Count && !isClosed(s.Stop); round += s.Batch {
			for i := range targets {
				at := s.From.Add(time.Duration(round)*s.Every + Interval*time.Duration(i)/time.Duration(len(targets)))
				var times []int64
				for k := range min(s.Batch, s.Count-round) {
					times = append(times, at.Add(time.Duration(k)*s.Every).UnixMilli())
				}
				targets[i].number = i
				raw = l.appendScrapes(raw, &targets[i], times)
				samples += len(times) * targetSeries
				if samples < requestSamples && i < len(targets)-1 {
					continue
				}
				if s.Live {
					_ = fleet.Rest(ctx, time.Until(at))
				}
				if ctx.Err() != nil || !yield(request{snappy.Encode(nil, raw), samples}) {
					return
				}
				raw, samples = raw[:0], 0
			}
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// appendScrapes appends the samples of a target, and stale markers for its series that have ended.
func (l Load) appendScrapes(raw []byte, t *target, times []int64) []byte {
	age := func(ms int64) time.Duration { return time.UnixMilli(ms).Sub(l.Epoch) }
	var generation int64
	if t.isKubelet() {
		phase := podLife / time.Duration(l.Series/targetSeries) * time.Duration(t.number)
		generation = int64((age(times[0]) + phase) / podLife)
	}
	if t.labels == nil || t.generation != generation {
		raw = t.appendSeries(raw, times[:1], staleMarker)
		t.setGeneration(generation)
	}
	return t.appendSeries(raw, times, func(series uint64, ms int64) float64 { return valueAt(series, age(ms)) })
}

func (r *Receiver) receive(ctx context.Context, queue <-chan request) error {
	client := &http.Client{Transport: &http.Transport{}, Timeout: time.Minute}
	defer client.CloseIdleConnections()
	sent := 0
	for req := range queue {
		if err := r.post(ctx, client, r.URLs[sent%len(r.URLs)], req.body); err != nil {
			return fmt.Errorf("write to %s: %w", r.Name, err)
		}
		r.Acknowledged.Add(int64(req.samples))
		sent++
	}
	return ctx.Err()
}

// post repeats a request as Prometheus does.
func (r *Receiver) post(ctx context.Context, client *http.Client, url string, body []byte) error {
	for attempt := 0; ; attempt++ {
		status, text := fleet.Post(ctx, client, url, Tenant, body, attempt)
		if status/100 == 2 {
			return nil
		}
		isFinal := status/100 == 4 && status != http.StatusTooManyRequests
		if isFinal || attempt == maxRetries {
			return fmt.Errorf("%d %.300s", status, text)
		}
		r.Retries.Add(1)
		if err := fleet.Rest(ctx, retryPause); err != nil {
			return err
		}
	}
}
