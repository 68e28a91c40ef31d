package neighbours

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/prompb"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	noisy        = "noisy"
	noisySenders = 4
	noisyRequest = 2000 // series per request; Prometheus' default
	// requestPause makes the senders together offer ten requests per second, or about 25 MB of memory.
	requestPause = noisySenders * 100 * time.Millisecond
)

// A growth is a way to fill the memory with new series.
type growth struct {
	metric  string
	series  int // per request
	enlarge func(*prompb.TimeSeries)
}

var growths = []growth{
	{"many_series", noisyRequest, func(*prompb.TimeSeries) {}},
	{"long_labels", 500, addLongLabels},
	{"large_histograms", 60, makeLargeHistogram},
}

func addLongLabels(s *prompb.TimeSeries) {
	for _, name := range []string{"query", "stack", "url", "user_agent"} {
		s.Labels = append(s.Labels, prompb.Label{Name: name, Value: name + s.Labels[1].Value + strings.Repeat("x", 1000)})
	}
}

func makeLargeHistogram(s *prompb.TimeSeries) {
	const buckets = 1000
	h := &histogram.Histogram{Schema: 8, PositiveSpans: []histogram.Span{{Length: buckets}}, PositiveBuckets: slices.Repeat([]int64{1}, buckets)}
	h.Count = buckets * (buckets + 1) / 2
	s.Histograms = []prompb.Histogram{prompb.FromIntHistogram(s.Samples[0].Timestamp, h)}
	s.Samples = nil
}

// sendNoisily sends numbered requests until next returns false, and waits until all are acknowledged.
func (r *run) sendNoisily(ctx context.Context, pause time.Duration, next func(number int) (request, bool)) (results, error) {
	var sent atomic.Int64
	var attempts observations
	senders, ctx := errgroup.WithContext(ctx)
	for range noisySenders {
		senders.Go(func() error {
			for fleet.Rest(ctx, pause) == nil {
				req, ok := next(int(sent.Add(1) - 1))
				if !ok {
					return nil
				}
				if err := r.balancer.send(ctx, req, &attempts); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
	}
	err := senders.Wait()
	return attempts.take(), err
}

// grow sends new series while a function runs.
func (r *run) grow(ctx context.Context, g growth, meanwhile func(context.Context) error) error {
	var ended atomic.Bool
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error {
		defer ended.Store(true)
		if err := meanwhile(ctx); err != nil {
			return err
		}
		return r.checkStatus(ctx)
	})
	both.Go(func() error {
		attempts, err := r.sendNoisily(ctx, requestPause, func(number int) (request, bool) {
			req := newRequest(part{noisy, g.metric, number}, number*g.series, g.series, time.Now())
			for i := range req.series {
				g.enlarge(&req.series[i])
			}
			return req, !ended.Load()
		})
		r.Require(attempts.failed > 0, "%s, noisy writes: %v", g.metric, attempts)
		return err
	})
	return both.Wait()
}

// checkStatus checks that the status names the noisy tenant and no other.
func (r *run) checkStatus(ctx context.Context) error {
	var status clusterstatus.Status
	if err := r.Fleet.Nodes[0].CLIJSON(ctx, &status, "cluster", "status"); err != nil {
		return err
	}
	r.Require(len(status.Throttled) == 1 && status.Throttled[0].Tenant == noisy, "the status names only the noisy tenant: %s", strings.Join(status.Warnings, "\n"))
	return nil
}

// sendBacklog sends a current sample and then 32 old samples of 80,000 series, as fast as they are accepted.
func (r *run) sendBacklog(ctx context.Context) error {
	const parts, scrapes = 40, 32
	began := time.Now()
	attempts, err := r.sendNoisily(ctx, 0, func(number int) (request, bool) {
		at, scrape := began, number/parts
		if scrape > 0 {
			at = began.Add(time.Duration(scrape)*scrapeInterval - 3*time.Hour)
		}
		return newRequest(part{noisy, "backlog", number % parts}, 0, noisyRequest, at), scrape <= scrapes
	})
	r.Say("backlog, noisy writes: %v", attempts)
	return err
}

// sendHugeQueries runs queries that barely fit and queries that do not, without a pause.
func (r *run) sendHugeQueries(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, phaseTime)
	defer cancel()
	var attempts observations
	var clients sync.WaitGroup
	for _, expr := range []string{
		`count by (id) ({__name__=~".+"})`,
		`sum by (instance) (rate(backlog[1h]))`,
		`sum by (instance) (rate(backlog{part="0"}[1h]))`,
		`sum by (instance) (rate(backlog{part=~"[12]"}[1h]))`,
		`count by (url) (long_labels)`,
		`histogram_quantile(0.9, large_histograms)`,
	} {
		clients.Go(func() {
			for ctx.Err() == nil {
				began := time.Now()
				attempts.add(began, r.balancer.query(ctx, noisy, expr, 4*time.Hour))
			}
		})
	}
	clients.Wait()
	r.Say("huge queries, noisy queries: %v", attempts.take())
	return nil
}

// awaitRecovery waits until the noisy tenant can send an ordinary load for twenty seconds without a refusal.
func (r *run) awaitRecovery(ctx context.Context) error {
	return fleet.AwaitWithin(ctx, 5*phaseTime, time.Second, func(ctx context.Context) error {
		attempts, err := r.sendNoisily(ctx, 2*time.Second, func(number int) (request, bool) {
			return newRequest(part{noisy, "repaired", number % (2 * noisySenders)}, 0, steadyRequest, time.Now()), number < 10*noisySenders
		})
		if err := errors.Join(err, attempts.firstError); err != nil {
			return fmt.Errorf("the noisy tenant has not recovered: %w", err)
		}
		return r.balancer.query(ctx, noisy, "count(repaired)", time.Minute)
	})
}
