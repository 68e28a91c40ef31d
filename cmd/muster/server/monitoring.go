package server

import (
	"runtime"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/timing"
)

// buildInfo returns the muster_build_info metric.
func buildInfo(version string) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_build_info", Help: "A metric with a constant value of 1, labeled by the muster version and the Go version that built it.",
		ConstLabels: prometheus.Labels{"version": version, "goversion": runtime.Version()},
	}, func() float64 { return 1 })
}

// failureTolerance returns a gauge of how many more nodes may fail. `cluster status` is stricter:
// it also counts nodes as failed that have been unresponsive for only a few seconds.
func failureTolerance(c *cluster.Node) prometheus.Collector {
	var tolerance timing.Amortized[int] // a move leaves thousands of epochs to check
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_cluster_failure_tolerance",
		Help: "Number of additional nodes, whichever they are, that may fail before control state changes, some writes or complete query results become unavailable, as seen by this node.",
	}, func() float64 {
		st := c.State()
		if st.Cluster() == nil {
			return 0
		}
		return float64(tolerance.Get(func() int { return health.FailureTolerance(st, c.Health(), c.Time().UnixMilli()) }))
	})
}
