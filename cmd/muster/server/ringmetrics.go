package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster"
)

// ringMetrics exports the hashring metrics that Thanos Receive dashboards and alerts use, under
// their Thanos names. docs/thanos-reference.md lists the metrics that are omitted.
type ringMetrics struct {
	cluster *cluster.Node
	ready   func() error

	factor, nodes, claims *prometheus.Desc
	loaded, status        *prometheus.Desc
}

func newRingMetrics(c *cluster.Node, ready func() error) *ringMetrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return &ringMetrics{
		cluster: c, ready: ready,
		factor: desc("thanos_receive_replication_factor", "Largest replication factor of any ring."),
		nodes:  desc("thanos_receive_hashring_nodes", "Number of stores that hold slots of the ring.", "name"),
		claims: desc("thanos_receive_hashring_tenants", "Number of tenants and tenant patterns that the ring claims. 0 means that the ring takes all unclaimed tenants.", "name"),
		loaded: desc("thanos_receive_config_last_reload_successful", "1 if this node uses the cluster's control state, 0 if the node was removed or is refetching the state."),
		status: desc("thanos_status", "1 if the check succeeds, 0 otherwise.", "component", "check"),
	}
}

// Describe implements prometheus.Collector.
func (m *ringMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.factor, m.nodes, m.claims, m.loaded, m.status} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *ringMetrics) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	gauge(m.status, 1, "receive", "healthy")
	gauge(m.status, gaugeValue(m.ready() == nil), "receive", "ready")
	st := m.cluster.State()
	if st.Cluster() == nil {
		return
	}
	gauge(m.loaded, gaugeValue(m.cluster.Dismissal() == nil && m.cluster.Doubt() == ""))
	factor := 0
	for _, r := range st.Rings() {
		factor = max(factor, r.RF())
		gauge(m.nodes, float64(len(r.Table.Held())), r.Spec.GetName())
		gauge(m.claims, float64(len(r.Spec.GetTenants())), r.Spec.GetName())
	}
	gauge(m.factor, float64(factor))
}

func gaugeValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
