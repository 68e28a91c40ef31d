package ruler

import (
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// A sender scrapes its series every ten seconds, and queues the samples while it is behind.
type sender struct {
	mu       sync.Mutex
	values   map[string]float64
	queue    promql.Vector
	behind   bool
	deferred bool // whether the cluster refuses the sender while it is behind
}

func (b *bed) startSender(values map[string]float64) *sender {
	s := &sender{values: values}
	var running sync.WaitGroup
	running.Go(func() { timing.Every(b.t.Context(), 10*time.Second, func() { s.change(func() { s.scrape(b) }) }) })
	b.t.Cleanup(running.Wait)
	return s
}

func (s *sender) scrape(b *bed) {
	now := time.Now().UnixMilli()
	for series, v := range s.values {
		ls, _ := testParser.ParseMetric(series)
		s.queue = append(s.queue, promql.Sample{Metric: ls, T: now, F: v})
	}
	switch {
	case !s.behind:
		b.add(s.queue...)
		b.arrivals.Stored("a", now)
		s.queue = nil
	case s.deferred:
		b.arrivals.Deferred("a")
	}
}

func (s *sender) change(apply func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	apply()
}

func (s *sender) setBehind(behind bool)        { s.change(func() { s.behind = behind }) }
func (s *sender) set(series string, v float64) { s.change(func() { s.values[series] = v }) }

func (b *bed) setMaxSampleWait(wait time.Duration) {
	options := &clusterpb.RuleOptions{MaxSampleWaitMs: new(wait.Milliseconds())}
	b.apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Rules: options}})
}

// withSender applies a file, and lets a sender write for five minutes. The target with the label i="1" is down.
func withSender(t *testing.T, file string, test func(*testing.T, *bed, *sender)) {
	t.Helper()
	withBed(t, func(t *testing.T, b *bed) {
		b.setMaxSampleWait(15 * time.Minute)
		b.fill(`up{i="1"}`, -5*time.Minute, time.Second, 0)
		s := b.startSender(map[string]float64{`up{i="1"}`: 0})
		b.putFile("a", file)
		runUntil(5 * time.Minute)
		test(t, b, s)
	})
}

// firstSent returns the time of an alert's first firing or resolved notification since the start of the test, or 0.
func (s *store) firstSent(name string, resolved bool) time.Duration {
	for _, n := range s.notifications(name) {
		if n.ResolvedAt.IsZero() != resolved {
			return n.at.Sub(testkit.Epoch)
		}
	}
	return 0
}

func requireBetween(t *testing.T, got, from, to time.Duration) {
	t.Helper()
	require.True(t, from <= got && got <= to, "%s is not between %s and %s", got, from, to)
}
