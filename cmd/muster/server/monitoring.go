package server

import (
	"runtime"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/health"
)

// buildInfo exports which release this process runs.
func buildInfo(version string) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_build_info", Help: "Always 1; the labels say which release runs, and which Go built it.",
		ConstLabels: prometheus.Labels{"version": version, "goversion": runtime.Version()},
	}, func() float64 { return 1 })
}

// failureTolerance exports how many more nodes may fail. `cluster status` also leaves out nodes that have
// been silent for seconds only.
func failureTolerance(n *Node) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_cluster_failure_tolerance",
		Help: "How many more nodes may fail, whichever they are, before changes, some writes or complete answers stop, as this node knows it.",
	}, func() float64 {
		st := n.Cluster.State()
		if st.Cluster() == nil {
			return 0
		}
		return float64(health.FailureTolerance(st, n.Cluster.Health(), n.Cluster.Time().UnixMilli()))
	})
}
