// Package notify sends the alerts of tenants' rules to Alertmanagers. Each tenant has a queue for each of its
// Alertmanagers, so that neither another tenant nor another Alertmanager can delay or displace its alerts.
//
// A batch that this node cannot deliver goes through another member (relay.go). If that fails too, the queue keeps the
// latest notification of each alert (queue.go), and retries when a probe succeeds (probe.go).
package notify

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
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
	// Now returns the cluster time.
	Now func() time.Time
	// Members returns the other members, and Relay calls Notifier.Deliver on one of them.
	Members func() []string
	Relay   func(ctx context.Context, member string, batch Batch) (Receipt, error)
	Timing  timing.Timing
	Log     *slog.Logger
	Reg     prometheus.Registerer
}

// A Notifier sends the alerts of all tenants.
type Notifier struct {
	cfg          Config
	sent, failed prometheus.Counter
	// requests is canceled when the flush at shutdown times out.
	requests         context.Context
	abort            context.CancelFunc
	senders, probers sync.WaitGroup

	mu       sync.Mutex
	sections Alertmanagers
	queues   map[route]*queue
	probes   map[destination]*probe
	stopped  bool
}

// A destination is a position in a section, so that its alerts stay in order when the configuration is reloaded. A
// section that this node lacks has one destination.
type destination struct {
	section string
	index   int
}

// A route identifies a queue.
type route struct {
	tenant string
	destination
}

// New returns a Notifier. The caller must call Run.
func New(cfg Config) *Notifier {
	f := promauto.With(cfg.Reg)
	n := &Notifier{
		cfg: cfg, sections: cfg.Alertmanagers, queues: map[route]*queue{}, probes: map[destination]*probe{},
		sent: f.NewCounter(prometheus.CounterOpts{
			Name: "muster_rule_notifications_sent_total", Help: "Alerts that an Alertmanager has accepted, counted once for each Alertmanager.",
		}),
		failed: f.NewCounter(prometheus.CounterOpts{
			Name: "muster_rule_notifications_failed_total", Help: "Alerts that did not reach an Alertmanager at the first attempt, directly or through another node, because a request failed, a queue was full or no Alertmanager is configured.",
		}),
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_rule_notifications_undelivered_tenants", Help: "Tenants whose alerts from this node reach none of the default Alertmanagers.",
	}, func() float64 { return float64(n.countUndelivered()) })
	n.requests, n.abort = context.WithCancel(context.Background())
	return n
}

// SetAlertmanagers replaces the configuration. Queued alerts go to the new Alertmanagers.
func (n *Notifier) SetAlertmanagers(sections Alertmanagers) {
	n.mu.Lock()
	defer n.mu.Unlock()
	previous := n.sections
	n.sections = sections
	for _, q := range n.queues {
		if previous.url(q.destination) != sections.url(q.destination) {
			q.problem = ""
			q.delivered = false
		}
	}
	previous.closeIdle()
}

// Run probes the Alertmanagers and removes idle queues until ctx is canceled, and then briefly tries to deliver the
// queued alerts.
func (n *Notifier) Run(ctx context.Context) error {
	timing.Every(ctx, n.cfg.Timing.Interval(probeEvery), n.maintain)
	n.mu.Lock()
	n.stopped = true
	n.mu.Unlock()
	timeout := time.AfterFunc(flushTimeout, n.abort)
	defer timeout.Stop()
	n.senders.Wait()
	n.abort()
	n.probers.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sections.closeIdle()
	return nil
}

// maintain removes obsolete retries and idle queues, and keeps a probe running for each destination in use.
func (n *Notifier) maintain() {
	st := n.cfg.State()
	used := usedSections(st)
	n.mu.Lock()
	defer n.mu.Unlock()
	wanted := map[destination]bool{}
	// While a tenant's alerts are retried, the queues that got them too stay, as the record that they have arrived.
	retried := map[string]time.Time{}
	for _, q := range n.queues {
		q.dropObsolete()
		if !hasAlertingRules(st, q.tenant) {
			q.problem = ""
		}
		if len(q.retries) > 0 && q.usedAt.After(retried[q.tenant]) {
			retried[q.tenant] = q.usedAt
		}
	}
	for r, q := range n.queues {
		idle := cmp.Or(retried[q.tenant], time.Now()).Sub(q.usedAt)
		if !q.sending && len(q.retries) == 0 && idle >= idleTimeout {
			delete(n.queues, r)
		} else if n.sections.has(r.destination) {
			wanted[r.destination] = true
		}
	}
	for section, targets := range n.sections {
		for i := range targets {
			if used[section] {
				wanted[destination{section, i}] = true
			}
		}
	}
	for d := range wanted {
		n.probeOf(d)
	}
	for d, p := range n.probes {
		if !wanted[d] {
			p.stop()
			delete(n.probes, d)
		}
	}
}

// hasAlertingRules reports whether a tenant has alerting rules that are evaluated. Without them, its last
// notifications are still retried, but their failure is not reported.
func hasAlertingRules(st *state.State, tenant string) bool {
	t := st.Tenant(tenant)
	if t == nil || t.GetState() == clusterpb.TenantState_TENANT_SUSPENDED {
		return false
	}
	return slices.ContainsFunc(st.RuleFiles(tenant), func(f *clusterpb.RuleFile) bool { return f.GetAlertingRules() > 0 })
}

// usedSections returns the sections of the tenants with alerting rules, and the default section if there is such a tenant.
func usedSections(st *state.State) map[string]bool {
	used := map[string]bool{}
	for _, id := range st.RuleTenants() {
		if hasAlertingRules(st, id) {
			used[DefaultSection] = true
			used[st.RuleOptions(st.Tenant(id)).Alertmanager] = true
		}
	}
	return used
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
	sections := n.configured()
	for _, r := range sections.routes(tenant, options.Alertmanager) {
		n.enqueue(r, newEntries(all, sections.target(r.destination), n.cfg.Now()))
	}
}

func (n *Notifier) configured() Alertmanagers {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sections
}

func (n *Notifier) enqueue(r route, alerts []entry) {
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
		q = &queue{Notifier: n, route: r, retries: map[uint64]entry{}}
		n.queues[r] = q
	}
	q.usedAt = time.Now()
	q.add(alerts)
}

// Report adds the names of the sections, the first unreachable ones and the first tenants with undelivered alerts to a
// heartbeat. Tenants that reach no Alertmanager come first.
func (n *Notifier) Report(status *clusterpb.RulerStatus) {
	st := n.cfg.State()
	n.mu.Lock()
	defer n.mu.Unlock()
	status.Alertmanagers = slices.Sorted(maps.Keys(n.sections))
	status.Unreachable = n.unreachable(st)
	var all, partly []*clusterpb.UndeliveredAlerts
	for _, tenant := range n.failingTenants(st) {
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

// failingTenants returns the sorted tenants that have a failing queue. The caller holds n.mu.
func (n *Notifier) failingTenants(st *state.State) []string {
	failing := map[string]bool{}
	for _, q := range n.queues {
		if q.problem != "" && hasAlertingRules(st, q.tenant) {
			failing[q.tenant] = true
		}
	}
	return slices.Sorted(maps.Keys(failing))
}

// countUndelivered returns the number of tenants whose alerts reach no Alertmanager of the default section.
func (n *Notifier) countUndelivered() (tenants int) {
	st := n.cfg.State()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, tenant := range n.failingTenants(st) {
		if st.RuleOptions(st.Tenant(tenant)).Alertmanager != DefaultSection {
			continue
		}
		if u := n.undelivered(tenant, DefaultSection); u.GetError() != "" && !u.GetPartly() {
			tenants++
		}
	}
	return tenants
}

// Failure returns the reason why a tenant's alerts from this node reach none of its Alertmanagers, or "".
func (n *Notifier) Failure(tenant string) string {
	st := n.cfg.State()
	n.mu.Lock()
	defer n.mu.Unlock()
	u := n.undelivered(tenant, st.RuleOptions(st.Tenant(tenant)).Alertmanager)
	if u.GetPartly() {
		return ""
	}
	return u.GetError()
}

// undelivered returns the oldest failure of a tenant's current routes.
func (n *Notifier) undelivered(tenant, section string) *clusterpb.UndeliveredAlerts {
	u := &clusterpb.UndeliveredAlerts{Tenant: tenant}
	for _, r := range n.sections.routes(tenant, section) {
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
