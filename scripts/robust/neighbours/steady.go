package neighbours

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// steadyTenants holds each steady tenant's number of active series.
var steadyTenants = map[string]int{"small": 2000, "medium": 6000, "large": 30_000}

const (
	scrapeInterval = 10 * time.Second
	steadyRequest  = 500       // series per request
	seriesLifetime = time.Hour // each series is replaced after this time
	dashboardDelay = 2 * scrapeInterval
)

// panels are the queries of each steady tenant's dashboard.
var panels = []string{
	`sum by (instance) (rate(steady{part="0"}[1m]))`,
	`count(steady{instance="host-1.example.org:9100"})`,
	`topk(5, steady{part="1", instance="host-2.example.org:9100"})`,
}

// every calls f at the given interval until stop is closed. A slow call does not delay the next.
func every(stop <-chan struct{}, interval time.Duration, f func(call int)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for call := 0; ; call++ {
		select {
		case <-stop:
			return
		case <-tick.C:
			calls.Go(func() { f(call) })
		}
	}
}

func (r *run) sendSteadily(ctx context.Context, stop <-chan struct{}, tenant string, series int) {
	parts, began := series/steadyRequest, time.Now()
	every(stop, scrapeInterval/time.Duration(parts), func(call int) {
		replaced := int(steadyRequest * time.Since(began) / seriesLifetime)
		req := newRequest(part{tenant, "steady", call % parts}, replaced, steadyRequest, time.Now())
		_ = r.balancer.send(ctx, req, &r.writes) // each attempt is recorded
	})
}

func (r *run) refreshDashboard(ctx context.Context, stop <-chan struct{}, tenant string) {
	opened := time.Now().Add(dashboardDelay)
	every(stop, scrapeInterval/time.Duration(len(panels)), func(call int) {
		if began := time.Now(); began.After(opened) {
			r.queries.add(began, r.balancer.query(ctx, tenant, panels[call%len(panels)], 15*time.Minute))
		}
	})
}

// observations collects the results of requests.
type observations struct {
	mu      sync.Mutex
	results results
}

type results struct {
	durations  []time.Duration
	failed     int
	firstError error
}

func (o *observations) add(began time.Time, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.results.durations = append(o.results.durations, time.Since(began))
	if err == nil {
		return
	}
	o.results.failed++
	if o.results.firstError == nil {
		o.results.firstError = fmt.Errorf("%s: %w", began.Format(time.TimeOnly), err)
	}
}

// take returns the results since its last call.
func (o *observations) take() results {
	o.mu.Lock()
	defer o.mu.Unlock()
	taken := o.results
	o.results = results{}
	slices.Sort(taken.durations)
	return taken
}

func (r results) p99() time.Duration {
	if len(r.durations) == 0 {
		return 0
	}
	return r.durations[len(r.durations)*99/100].Round(100 * time.Microsecond)
}

func (r results) String() string {
	text := fmt.Sprintf("%d of %d failed, p99 %v", r.failed, len(r.durations), r.p99())
	if r.firstError != nil {
		text += fmt.Sprintf("; the first at %v", r.firstError)
	}
	return text
}
