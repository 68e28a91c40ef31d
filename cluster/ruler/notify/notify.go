// Package notify sends the alerts of tenants' rules to Alertmanagers. Each tenant has a queue for each of its
// Alertmanagers, so that neither another tenant nor another Alertmanager can delay or displace its alerts. As in
// Prometheus, a failed request is not retried: the ruler resends alerts periodically.
package notify

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/notifier"
	"github.com/prometheus/prometheus/rules"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// idleTimeout is how long an unused queue and its error are kept.
	idleTimeout  = 10 * time.Minute
	flushTimeout = 2 * time.Second
	maxReported  = 3
)

// Config configures a Notifier.
type Config struct {
	Alertmanagers Alertmanagers
	State         func() *state.State
	Timing        timing.Timing
	Log           *slog.Logger
	Reg           prometheus.Registerer
}

// A Notifier sends the alerts of all tenants.
type Notifier struct {
	cfg          Config
	sent, failed prometheus.Counter
	// requests is canceled when the flush at shutdown times out.
	requests context.Context
	abort    context.CancelFunc
	pending  sync.WaitGroup // counts the alerts in all queues
	managers sync.WaitGroup

	mu       sync.Mutex
	sections Alertmanagers
	queues   map[route]*queue
	stopped  bool
}

// A route identifies a queue. Its target is nil if the node lacks the tenant's section.
type route struct {
	tenant, section string
	target          *Target
}

// New returns a Notifier. The caller must call Run.
func New(cfg Config) *Notifier {
	f := promauto.With(cfg.Reg)
	n := &Notifier{
		cfg: cfg, sections: cfg.Alertmanagers, queues: map[route]*queue{},
		sent: f.NewCounter(prometheus.CounterOpts{
			Name: "muster_rule_notifications_sent_total", Help: "Alerts that an Alertmanager has accepted, counted once for each Alertmanager.",
		}),
		failed: f.NewCounter(prometheus.CounterOpts{
			Name: "muster_rule_notifications_failed_total", Help: "Alerts that did not reach an Alertmanager because a request failed, a queue was full or no Alertmanager is configured.",
		}),
	}
	n.requests, n.abort = context.WithCancel(context.Background()) //nolint:gosec // Run calls abort
	return n
}

// SetAlertmanagers replaces the configuration. Queued alerts still go to their previous Alertmanagers.
func (n *Notifier) SetAlertmanagers(sections Alertmanagers) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sections = sections
}

// Run removes idle queues until ctx is canceled, and then briefly tries to deliver the queued alerts.
func (n *Notifier) Run(ctx context.Context) error {
	ticker := time.NewTicker(n.cfg.Timing.Interval(time.Minute))
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			n.removeIdle(idleTimeout)
		case <-ctx.Done():
			n.stop()
			return nil
		}
	}
}

func (n *Notifier) stop() {
	n.mu.Lock()
	n.stopped = true
	n.mu.Unlock()
	timeout := time.AfterFunc(flushTimeout, n.abort)
	defer timeout.Stop()
	n.pending.Wait()
	n.removeIdle(0)
	n.managers.Wait()
}

func (n *Notifier) removeIdle(age time.Duration) {
	var idle []*queue
	n.mu.Lock()
	for r, q := range n.queues {
		if len(q.sizes) == 0 && time.Since(q.usedAt) >= age {
			idle = append(idle, q)
			delete(n.queues, r)
		}
	}
	n.mu.Unlock()
	for _, q := range idle {
		if q.manager != nil {
			q.manager.Stop()
			q.target.closeIdle()
		}
	}
}

// Send queues the alerts of a rule with the given expression. It neither waits for the network nor modifies the alerts.
func (n *Notifier) Send(tenant, expr string, alerts []*rules.Alert) {
	st := n.cfg.State()
	t := st.Tenant(tenant)
	if t == nil {
		return
	}
	options := st.RuleOptions(t)
	all := notifications(alerts, st.Settings().GetTenantLabel(), tenant, options.ExternalLabels, generatorURL(options, tenant, expr))
	n.mu.Lock()
	routes := n.routes(tenant, options.Alertmanager)
	n.mu.Unlock()
	for _, r := range routes {
		n.enqueue(r, r.target.relabelled(all))
	}
}

// routes returns a tenant's current routes. The caller holds n.mu.
func (n *Notifier) routes(tenant, section string) (all []route) {
	for _, target := range n.sections[section] {
		all = append(all, route{tenant, section, target})
	}
	if len(all) == 0 {
		return []route{{tenant, section, nil}}
	}
	return all
}

func (n *Notifier) enqueue(r route, alerts []*notifier.Alert) {
	if len(alerts) == 0 {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped {
		n.failed.Add(float64(len(alerts)))
		return
	}
	q := n.queues[r]
	if q == nil {
		q = &queue{Notifier: n, route: r}
		n.queues[r] = q
	}
	q.usedAt = time.Now()
	if r.target == nil {
		q.fail(len(alerts), fmt.Errorf("no Alertmanager %q is configured: set --alertmanager.url for the default, or add the section to --alertmanager.config-file", r.section))
		return
	}
	q.add(alerts)
}

// Report adds the names of the sections and the first tenants with undelivered alerts to a heartbeat. Tenants that
// reach no Alertmanager come first.
func (n *Notifier) Report(status *clusterpb.RulerStatus) {
	st := n.cfg.State()
	n.mu.Lock()
	defer n.mu.Unlock()
	status.Alertmanagers = slices.Sorted(maps.Keys(n.sections))
	failing := map[string]bool{}
	for _, q := range n.queues {
		if q.problem != "" && st.Tenant(q.tenant) != nil {
			failing[q.tenant] = true
		}
	}
	var all, partly []*clusterpb.UndeliveredAlerts
	for _, tenant := range slices.Sorted(maps.Keys(failing)) {
		switch u := n.undelivered(tenant, st.RuleOptions(st.Tenant(tenant)).Alertmanager); {
		case u.GetError() == "": // only a former route has failed
		case u.GetPartly():
			partly = append(partly, u)
		default:
			all = append(all, u)
		}
	}
	all = append(all, partly...)
	status.Undelivered = all[:min(len(all), maxReported)]
}

// undelivered returns the oldest failure of a tenant's current routes.
func (n *Notifier) undelivered(tenant, section string) *clusterpb.UndeliveredAlerts {
	u := &clusterpb.UndeliveredAlerts{Tenant: tenant}
	for _, r := range n.routes(tenant, section) {
		switch q := n.queues[r]; {
		case q == nil:
		case q.problem == "":
			u.Partly = u.GetPartly() || q.delivered
		case time.Since(q.failingSince).Milliseconds() >= u.GetFailingMs():
			u.Error = q.problem
			u.FailingMs = time.Since(q.failingSince).Milliseconds()
		}
	}
	return u
}
