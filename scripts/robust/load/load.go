// Package load sends remote write requests as many senders do, and records the answers:
//
//	template.go  requests with placeholders for values and times
//	load.go      one request, repeated until it is acknowledged
//	loops.go     many requests: as fast as they are answered, or at a fixed rate
//	stored.go    compares what nodes have with what was acknowledged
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

// Config of a load.
type Config struct {
	// Tenants share the series evenly.
	Tenants []string
	Series  int
	// Labels of each series.
	Labels int
	// Replica, if it is not "", is the value of a further label, __replica__.
	Replica string
	// PerRequest samples, each of another series of one tenant.
	PerRequest int
	// InFlight requests of the closed loop. Default 8.
	InFlight int
	// Late makes one in LateEvery requests of the open loop carry samples that are so much older,
	// by one of these in turn; at most seven.
	Late      []time.Duration
	LateEvery int
}

func (c Config) replicaLabel() []prompb.Label {
	if c.Replica == "" {
		return nil
	}
	return []prompb.Label{{Name: "__replica__", Value: c.Replica}}
}

// Target is a receiver.
type Target struct {
	Name string
	URL  string // of its write door
}

// TargetsOf are the write doors of these nodes.
func TargetsOf(nodes []*fleet.Node) []Target {
	var all []Target
	for _, n := range nodes {
		all = append(all, Target{Name: n.Name, URL: n.WriteURL()})
	}
	return all
}

// Load sends the samples of all series.
type Load struct {
	Templates []*Template
	config    Config
	client    *http.Client
	targets   atomic.Pointer[[]Target]
	turn      atomic.Uint64
	began     time.Time

	mu      sync.Mutex
	newest  int64 // time that Now returned last
	answers Answers
	taken   int // number of answers that Take has returned
	// abandoned are samples by tenant whose requests had no final answer when the load
	// ended. They may have been stored.
	abandoned map[string]int64
}

// Answer is what came of one try to send a request.
type Answer struct {
	Tenant, Target string
	// Due is when the request was to be sent, in the closed loop when it was tried first.
	// Began is when this try was sent, Ended when it was answered.
	Due, Began, Ended time.Time
	Attempt           int    // number of tries before this one
	Status            int    // 0: there was no answer
	Says              string // the lines of the answer, or the error
	Samples           int    // in the request
	// At is the time of the samples in Unix milliseconds. Round says which values they have.
	At       int64
	Round    int
	Template *Template
}

// Acked says whether the samples were acknowledged.
func (a *Answer) Acked() bool { return a.Status/100 == 2 }

// Final says whether the sender does not try again.
func (a *Answer) Final() bool { return a.Acked() || a.Status/100 == 4 }

// Answers are answers in the order in which they came.
type Answers []Answer

// Which returns those for which is returns true.
func (all Answers) Which(is func(*Answer) bool) (out Answers) {
	for i := range all {
		if is(&all[i]) {
			out = append(out, all[i])
		}
	}
	return out
}

// Refused are the answers other than 2xx.
func (all Answers) Refused() Answers { return all.Which(func(a *Answer) bool { return !a.Acked() }) }

// Samples is the number of acknowledged samples.
func (all Answers) Samples() (n int64) {
	for i := range all {
		if all[i].Acked() {
			n += int64(all[i].Samples)
		}
	}
	return n
}

// Quantile is the time in which the part q of the requests got a final answer.
func (all Answers) Quantile(q float64) time.Duration {
	var took []time.Duration
	for i := range all {
		if all[i].Final() {
			took = append(took, all[i].Ended.Sub(all[i].Due))
		}
	}
	return Quantile(took, q)
}

// Quantile is the time that the part q of these does not exceed; 0 if there are none.
func Quantile(took []time.Duration, q float64) time.Duration {
	if len(took) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(took))
	return sorted[max(int(math.Ceil(q*float64(len(sorted))))-1, 0)]
}

// New prepares the requests.
func New(c Config, targets []Target) (*Load, error) {
	c.InFlight = cmp.Or(c.InFlight, 8)
	l := &Load{config: c, began: time.Now(), abandoned: map[string]int64{}, client: &http.Client{
		Timeout:   time.Minute,
		Transport: &http.Transport{MaxIdleConnsPerHost: max(c.InFlight, c.Series/max(c.PerRequest, 1))},
	}}
	l.SetTargets(targets)
	each := c.Series / len(c.Tenants)
	for _, tenant := range c.Tenants {
		for first := 0; first < each; first += c.PerRequest {
			t, err := NewTemplate(tenant, From(first, min(c.PerRequest, each-first)), c.Labels, c.replicaLabel()...)
			if err != nil {
				return nil, err
			}
			l.Templates = append(l.Templates, t)
		}
	}
	return l, nil
}

// SetTargets replaces the receivers, which get requests in turn. There must be at least
// one.
func (l *Load) SetTargets(targets []Target) {
	t := slices.Clone(targets)
	l.targets.Store(&t)
}

// Close closes idle connections.
func (l *Load) Close() { l.client.CloseIdleConnections() }

// Answers returns all answers so far.
func (l *Load) Answers() Answers {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.answers)
}

// Take returns the answers since the last call.
func (l *Load) Take() Answers {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := l.taken
	l.taken = len(l.answers)
	return slices.Clone(l.answers[first:])
}

// Now is a time near now for the samples of a round, later than all before, in Unix
// milliseconds.
func (l *Load) Now(int) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.newest = max(l.newest+1, time.Now().UnixMilli())
	return l.newest
}

// Once sends one sample of each series of a template to a receiver, and does not repeat that.
func (l *Load) Once(ctx context.Context, to Target, t *Template) Answer {
	at := l.Now(0)
	a := Answer{Tenant: t.Tenant, Due: time.Now(), Samples: t.Samples(), At: at, Round: int(at % 1_000_000), Template: t}
	l.try(ctx, to, &a, snappy.Encode(nil, t.fill(nil, a.Round, at)))
	return a
}

// try sends a request and records the answer. One that was cut short is not recorded.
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

// scratch is a sender's memory, reused for each request.
type scratch struct{ raw, body []byte }

// send sends a request to one target after the other until the answer is 2xx or 4xx, as
// Prometheus does behind a load balancer.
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
