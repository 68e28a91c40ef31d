package quota

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/tsdb"
)

// warnRatio is the fraction of a limit at which a tenant's usage starts to be exported as a metric.
const warnRatio = 0.8

var limitUsedDesc = prometheus.NewDesc("muster_tenant_limit_used_ratio",
	"Fraction of a limit that a tenant uses across the cluster, as seen by this node. Exported only at 0.8 or more, as a warning.",
	[]string{"tenant", "limit"}, nil)

// Collector exports the usage of tenants that are close to a limit or have reached it.
type Collector struct {
	// Series returns the tenants' usage of their series limits.
	Series func() []tsdb.QuotaUse
	// Rates calls visit with the used fraction of each tenant's rate limits.
	Rates func(visit func(tenant, limit string, used float64))
}

// Describe implements prometheus.Collector.
func (Collector) Describe(ch chan<- *prometheus.Desc) { ch <- limitUsedDesc }

// Collect implements prometheus.Collector.
func (c Collector) Collect(ch chan<- prometheus.Metric) {
	export := func(tenant, limit string, used float64) {
		if used >= warnRatio {
			ch <- prometheus.MustNewConstMetric(limitUsedDesc, prometheus.GaugeValue, used, tenant, limit)
		}
	}
	for _, use := range c.Series() {
		if use.Limit > 0 {
			export(use.Tenant, "active_series", use.Series/float64(use.Limit))
		}
		export(use.Tenant, "series_per_metric", use.FullestMetric)
	}
	c.Rates(export)
}
