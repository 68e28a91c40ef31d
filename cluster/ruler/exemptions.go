package ruler

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/promql"
)

// Bounds on the ALERTS_FOR_STATE series that a node stores beyond a tenant's limits.
const (
	maxExempt       = 1000
	maxExemptBytes  = 8 << 10
	exemptionPeriod = time.Hour
)

// exemptions holds the hashes of each tenant's exempt series in the current period.
type exemptions struct {
	mu     sync.Mutex
	since  time.Time
	series map[string]map[uint64]bool
}

func (e *exemptions) allow(tenant string, s promql.Sample) bool {
	if s.Metric.Get(model.MetricNameLabel) != forStateMetric || s.Metric.ByteSize() > maxExemptBytes {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if time.Since(e.since) >= exemptionPeriod {
		e.since, e.series = time.Now(), map[string]map[uint64]bool{}
	}
	if e.series[tenant] == nil {
		e.series[tenant] = map[uint64]bool{}
	}
	exempt := e.series[tenant]
	if len(exempt) < maxExempt {
		exempt[s.Metric.Hash()] = true
	}
	return exempt[s.Metric.Hash()]
}

// writeResults is like write, but stores refused ALERTS_FOR_STATE series beyond the tenant's limits. Without them,
// a failover would restart the alerts.
func (w *worker) writeResults(ctx context.Context, samples promql.Vector) (refused map[int]error, err error) {
	refused, err = w.write(ctx, samples, false)
	if err != nil {
		return nil, err
	}
	var again promql.Vector
	var indexes []int
	for i, s := range samples {
		if refused[i] != nil && w.exemptions.allow(w.key.Tenant, s) {
			again = append(again, s)
			indexes = append(indexes, i)
		}
	}
	stillRefused, err := w.write(ctx, again, true)
	for k, i := range indexes {
		if stillRefused[k] == nil {
			delete(refused, i)
		}
	}
	return refused, err
}
