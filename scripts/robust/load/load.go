// Package load simulates many remote write senders and records the responses:
//
//	template.go  requests with placeholders for values and timestamps
//	load.go      sends one request, retrying until it is acknowledged
//	loops.go     sends many requests, in a closed loop or at a fixed rate
//	stored.go    compares the stored samples with the acknowledged samples
package load

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// Config configures a load generator.
type Config struct {
	// Tenants lists the tenant IDs. The series are divided evenly among them.
	Tenants []string
	Series  int
	// Labels is the number of labels per series.
	Labels int
	// Metric, if not empty, is the name of all series, which then need five labels. Load.Check does not count them.
	Metric string
	// Replica, if not empty, is the value of an additional __replica__ label.
	Replica string
	// PerRequest is the number of samples per request. Each belongs to a different series of the
	// same tenant.
	PerRequest int
	// InFlight is the number of concurrent requests when sending as fast as possible with
	// Load.Closed. The default is 8.
	InFlight int
	// Timeout limits each attempt to send a request. The default is one minute.
	Timeout time.Duration
	// Late lists up to seven delays for generating out-of-order samples. When sending at a fixed
	// rate, one in LateEvery requests carries samples that are backdated by one of these delays,
	// taken in turn.
	Late      []time.Duration
	LateEvery int
	// Back is how long before the start of the load its oldest samples may be, for Load.Check.
	Back time.Duration
	// Value, if not nil, replaces the function Value. It receives the number of the series in its tenant.
	Value func(series, round int) float64
}

func (c Config) labelsOf(i int) []prompb.Label {
	if c.Metric != "" {
		i *= Names // consecutive series differ only in their names
	}
	all := SeriesLabels(i, c.Labels)
	all[0].Value = cmp.Or(c.Metric, all[0].Value)
	if c.Replica == "" {
		return all
	}
	return slices.Insert(all, 1, prompb.Label{Name: "__replica__", Value: c.Replica})
}

// Target is a remote write receiver.
type Target struct {
	Name string
	URL  string // remote write endpoint
}

// TargetsOf returns the remote write endpoints of the given nodes.
func TargetsOf(nodes []*fleet.Node) []Target {
	var all []Target
	for _, n := range nodes {
		all = append(all, Target{Name: n.Name, URL: n.WriteURL()})
	}
	return all
}

// Load generates remote write requests for a set of series and records the responses.
type Load struct {
	Templates []*Template
	config    Config
	client    *http.Client
	targets   atomic.Pointer[[]Target]
	turn      atomic.Uint64
	began     time.Time

	mu      sync.Mutex
	newest  int64 // last timestamp returned by Now
	answers Answers
	taken   int // number of responses that Take has returned
	// abandoned counts, by tenant, the samples whose requests had no final response when
	// the load stopped. They may or may not have been stored.
	abandoned map[string]int64
}

// Answer is the result of one attempt to send a request.
type Answer struct {
	Tenant, Target string
	// Due is when the request was scheduled or, without a fixed rate, first attempted. Began is
	// when this attempt was sent, and Ended is when its response arrived.
	Due, Began, Ended time.Time
	Attempt           int    // number of earlier attempts
	Status            int    // HTTP status, or 0 if there was no response
	Says              string // response body or transport error
	Samples           int    // number of samples in the request
	// At is the timestamp of the samples in Unix milliseconds. Round is the sequence number of the
	// simulated scrape, from which the sample values are derived.
	At       int64
	Round    int
	Template *Template
}

// Acked reports whether the samples were acknowledged.
func (a *Answer) Acked() bool { return a.Status/100 == 2 }

// Final reports whether the status is 2xx or 4xx, which the sender does not retry.
func (a *Answer) Final() bool { return a.Acked() || a.Status/100 == 4 }

// Answers is a list of responses in order of arrival.
type Answers []Answer

// Which returns the responses that match the predicate.
func (all Answers) Which(is func(*Answer) bool) (out Answers) {
	for i := range all {
		if is(&all[i]) {
			out = append(out, all[i])
		}
	}
	return out
}

// Refused returns the responses whose status is not 2xx.
func (all Answers) Refused() Answers { return all.Which(func(a *Answer) bool { return !a.Acked() }) }

// Samples returns the number of acknowledged samples.
func (all Answers) Samples() (n int64) {
	for i := range all {
		if all[i].Acked() {
			n += int64(all[i].Samples)
		}
	}
	return n
}

// Quantile returns the q-quantile of the time from when a request was due until its final response.
func (all Answers) Quantile(q float64) time.Duration {
	var took []time.Duration
	for i := range all {
		if all[i].Final() {
			took = append(took, all[i].Ended.Sub(all[i].Due))
		}
	}
	return Quantile(took, q)
}

// Quantile returns the q-quantile of the durations, or 0 if there are none.
func Quantile(took []time.Duration, q float64) time.Duration {
	if len(took) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(took))
	return sorted[max(int(math.Ceil(q*float64(len(sorted))))-1, 0)]
}

// New returns a Load with prebuilt request templates.
func New(c Config, targets []Target) (*Load, error) {
	c.InFlight = cmp.Or(c.InFlight, 8)
	l := &Load{config: c, began: time.Now(), abandoned: map[string]int64{}, client: &http.Client{
		Timeout:   cmp.Or(c.Timeout, time.Minute),
		Transport: &http.Transport{MaxIdleConnsPerHost: max(c.InFlight, c.Series/max(c.PerRequest, 1))},
	}}
	l.SetTargets(targets)
	each := c.Series / len(c.Tenants)
	for _, tenant := range c.Tenants {
		for first := 0; first < each; first += c.PerRequest {
			t, err := newTemplate(tenant, From(first, min(c.PerRequest, each-first)), c.labelsOf)
			if err != nil {
				return nil, err
			}
			if c.Value != nil {
				t.value = func(i, round int) float64 { return c.Value(first+i, round) }
			}
			l.Templates = append(l.Templates, t)
		}
	}
	return l, nil
}

// SetTargets replaces the receivers, which are used round-robin. There must be at least one.
func (l *Load) SetTargets(targets []Target) {
	t := slices.Clone(targets)
	l.targets.Store(&t)
}

// Close closes idle connections.
func (l *Load) Close() { l.client.CloseIdleConnections() }

// Answers returns all responses received so far.
func (l *Load) Answers() Answers {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.answers)
}

// Take returns the responses received since the previous call.
func (l *Load) Take() Answers {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := l.taken
	l.taken = len(l.answers)
	return slices.Clone(l.answers[first:])
}

// Now returns a timestamp for the next samples to send, in Unix milliseconds. It is close to the
// current time and strictly increasing.
func (l *Load) Now(int) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.newest = max(l.newest+1, time.Now().UnixMilli())
	return l.newest
}

// Once sends a prebuilt write request with the current timestamp to a receiver, without retrying.
func (l *Load) Once(ctx context.Context, to Target, t *Template) Answer {
	at := l.Now(0)
	a := Answer{Tenant: t.Tenant, Due: time.Now(), Samples: t.Samples(), At: at, Round: int(at % 1_000_000), Template: t}
	l.try(ctx, to, &a, snappy.Encode(nil, t.fill(nil, a.Round, at)))
	return a
}

// try sends a request once and records the response. Canceled requests are not recorded.
func (l *Load) try(ctx context.Context, to Target, a *Answer, body []byte) {
	a.Target, a.Began = to.Name, time.Now()
	a.Status, a.Says = fleet.Post(ctx, l.client, to.URL, a.Tenant, body, a.Attempt)
	a.Ended, a.Says = time.Now(), strings.ReplaceAll(a.Says, "\n", "; ")
	if !a.Acked() && ctx.Err() != nil {
		a.Status = 0
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.answers = append(l.answers, *a)
}

// scratch holds the buffers that a sender reuses for each request.
type scratch struct{ raw, body []byte }

// send retries a request on each receiver in turn until the status is 2xx or 4xx, like Prometheus
// behind a load balancer.
func (l *Load) send(ctx context.Context, r Request, due time.Time, s *scratch) {
	s.raw = r.Template.fill(s.raw, r.Round, r.At)
	s.body = snappy.Encode(s.body[:cap(s.body)], s.raw)
	a := Answer{Tenant: r.Template.Tenant, Due: due, Samples: r.Template.Samples(), At: r.At, Round: r.Round, Template: r.Template}
	for ; ctx.Err() == nil; a.Attempt++ {
		all := *l.targets.Load()
		l.try(ctx, all[int(l.turn.Add(1)%uint64(len(all)))], &a, s.body)
		if a.Final() {
			return
		}
		_ = fleet.Rest(ctx, min(time.Second, 30*time.Millisecond<<min(a.Attempt, 5)))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.abandoned[a.Tenant] += int64(a.Samples)
}
