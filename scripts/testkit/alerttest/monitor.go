// Package alerttest evaluates the shipped alert rules (docs/monitoring/rules.yml) on the metrics of running nodes,
// as an operator's Prometheus does. It works on the real clock and in testkit.Bubble.
package alerttest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"
)

// Config configures a Monitor.
type Config struct {
	// Targets returns the current targets. It is called before each scrape, from the monitor's goroutine.
	Targets func() []Target
	// Interval is the time between two scrapes. The rules are evaluated after each scrape. Default 15s.
	Interval time.Duration
	// Scale multiplies each rule's "for", "keep_firing_for", ranges and offsets, but no numbers. Default 1.
	Scale float64
	// Rules is the text of a rule file. Default: the shipped rules.
	Rules []byte
	// OnChange, unless nil, is called from the monitor's goroutine when an alert starts or stops firing.
	OnChange func(Alert)
}

// Alert is one period in which an alert has fired.
type Alert struct {
	Name, Severity string
	// Labels holds the labels other than alertname, severity and job.
	Labels labels.Labels
	// From is the time at which the alert fired, after its "for". Until is zero while it fires.
	From, Until time.Time
}

// String returns the alert's name and labels.
func (a Alert) String() string { return a.Name + a.Labels.String() }

// Monitor scrapes targets as the job "muster", and records the alerts.
type Monitor struct {
	cfg   Config
	rules []rules.Rule
	store *store
	query rules.QueryFunc
	stop  func()

	mu      sync.Mutex
	history []Alert
	firing  map[string]int // index in history, by the alert's labels
	pending []Alert
}

// Start starts a monitor, which runs until Stop or the end of the test. A rule that fails also fails the test.
func Start(t testing.TB, cfg Config) *Monitor {
	t.Helper()
	cfg.Interval = cmp.Or(cfg.Interval, 15*time.Second)
	loaded, ranges, err := loadRules(cfg.Rules, cmp.Or(cfg.Scale, 1))
	require.NoError(t, err)
	m := &Monitor{cfg: cfg, rules: loaded, store: newStore(ranges, 2*cfg.Interval), firing: map[string]int{}}
	engine := promql.NewEngine(promql.EngineOpts{
		MaxSamples: 50_000_000, Timeout: time.Hour, LookbackDelta: 2 * cfg.Interval,
		NoStepSubqueryIntervalFn: func(int64) int64 { return cfg.Interval.Milliseconds() },
	})
	m.query = rules.EngineQueryFunc(engine, m.store)

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := m.run(ctx); err != nil && ctx.Err() == nil {
			t.Errorf("evaluate the shipped rules: %v", err)
		}
	})
	m.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(m.Stop)
	return m
}

// Stop stops the monitor. The alerts stay as they are.
func (m *Monitor) Stop() { m.stop() }

// History returns all alerts that fire or have fired, oldest first.
func (m *Monitor) History() []Alert {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.history)
}

// Firing returns the alerts that fire, oldest first.
func (m *Monitor) Firing() []Alert {
	return slices.DeleteFunc(m.History(), func(a Alert) bool { return !a.Until.IsZero() })
}

// Pending returns the alerts that wait for their "for". Their times are zero.
func (m *Monitor) Pending() []Alert {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.pending)
}

func (m *Monitor) run(ctx context.Context) error {
	ticker := time.NewTicker(m.cfg.Interval)
	defer ticker.Stop()
	for {
		now := time.Now()
		m.store.add("", now, m.scrapeAll(ctx))
		if err := m.evaluate(ctx, now); err != nil {
			return err
		}
		m.store.truncate(now)
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// evaluate evaluates all rules in the order of the file.
func (m *Monitor) evaluate(ctx context.Context, now time.Time) error {
	var active []*rules.Alert
	for i, rule := range m.rules {
		results, err := rule.Eval(ctx, 0, now, m.query, nil, 0)
		if err != nil {
			return fmt.Errorf("%s: %w", rule.Name(), err)
		}
		m.store.add(fmt.Sprint("rule ", i), now, results)
		if alerting, ok := rule.(*rules.AlertingRule); ok {
			active = append(active, alerting.ActiveAlerts()...)
		}
	}
	changed := m.record(now, active)
	if m.cfg.OnChange != nil {
		for _, a := range changed {
			m.cfg.OnChange(a)
		}
	}
	return nil
}

// record updates the history, and returns the alerts that have started or stopped firing.
func (m *Monitor) record(now time.Time, active []*rules.Alert) (changed []Alert) {
	slices.SortFunc(active, func(a, b *rules.Alert) int { return labels.Compare(a.Labels, b.Labels) })
	m.mu.Lock()
	defer m.mu.Unlock()
	ended := m.firing
	m.firing, m.pending = map[string]int{}, nil
	for _, a := range active {
		alert := Alert{
			Name: a.Labels.Get(labels.AlertName), Severity: a.Labels.Get("severity"),
			Labels: labels.NewBuilder(a.Labels).Del(labels.AlertName, "severity", "job").Labels(),
		}
		if a.State != rules.StateFiring {
			m.pending = append(m.pending, alert)
			continue
		}
		key := a.Labels.String()
		index, known := ended[key]
		if !known {
			alert.From, index = now, len(m.history)
			m.history = append(m.history, alert)
			changed = append(changed, alert)
		}
		m.firing[key] = index
		delete(ended, key)
	}
	for _, index := range ended {
		m.history[index].Until = now
		changed = append(changed, m.history[index])
	}
	slices.SortFunc(changed, func(a, b Alert) int { return strings.Compare(a.String(), b.String()) })
	return changed
}
