package account

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// exampleAge is how long a metric is reported after its last request. It covers several export intervals, which are
// one minute by default.
const exampleAge = 5 * time.Minute

// exampleLog holds each tenant's latest example of a metric. The zero value is empty.
type exampleLog struct {
	mu      sync.Mutex
	tenants map[string]exampleMetric
}

type exampleMetric struct {
	name string
	seen time.Time
}

func (l *exampleLog) add(tenant, metric string, now time.Time) {
	if metric == "" {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.tenants == nil {
		l.tenants = map[string]exampleMetric{}
	}
	if len(l.tenants) < maxLosingTenants || l.tenants[tenant].name != "" {
		l.tenants[strings.Clone(tenant)] = exampleMetric{metric, now}
	}
}

func (l *exampleLog) recent(most int, now time.Time) (out []*clusterpb.TenantMetric) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.tenants, func(_ string, m exampleMetric) bool { return now.Sub(m.seen) > exampleAge })
	tenants := slices.Sorted(maps.Keys(l.tenants))
	for _, tenant := range tenants[:min(len(tenants), most)] {
		out = append(out, &clusterpb.TenantMetric{Tenant: tenant, Metric: l.tenants[tenant].name})
	}
	return out
}

// Misleading records a tenant's OTLP metric that has deltas, and a metric whose scopes are merged. Either may be "".
func (a *Account) Misleading(tenant, delta, mergedScopes string) {
	now := a.cfg.Now()
	a.deltas.add(tenant, delta, now)
	a.scopes.add(tenant, mergedScopes, now)
}

// MisleadingMetrics returns the recent records of Misleading for the first tenants in sort order.
func (a *Account) MisleadingMetrics(most int) (deltas, mergedScopes []*clusterpb.TenantMetric) {
	now := a.cfg.Now()
	return a.deltas.recent(most, now), a.scopes.recent(most, now)
}
