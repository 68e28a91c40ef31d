package cluster

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/health"
)

// collectorsOf returns a node's cluster metrics. Their values are computed at scrape time.
func collectorsOf(n *Node) []prometheus.Collector {
	gauge := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, f)
	}
	out := []prometheus.Collector{
		gauge("muster_cluster_revision", "Newest revision of the control state that this node has applied.",
			func() float64 { return float64(n.fsm.Applied()) }),
		gauge("muster_cluster_members", "Number of cluster members in this node's control state.",
			func() float64 { return float64(len(n.State().Members())) }),
		gauge("muster_cluster_is_leader", "1 if this node is the Raft leader.", func() float64 {
			e := n.raft.Engine()
			return boolToFloat(e != nil && e.Leads())
		}),
		gauge("muster_cluster_raft_term", "Current Raft term. It increases with each election.", func() float64 {
			if e := n.raft.Engine(); e != nil {
				return float64(e.Raft.CurrentTerm())
			}
			return 0
		}),
		gauge("muster_cluster_has_leader", "1 if this node knows the current leader.", func() float64 {
			_, ok := n.Leader()
			return boolToFloat(ok)
		}),
		gauge("muster_cluster_diverged_members", "Number of members whose control state differs from the majority's. Reported only by the leader.", func() float64 {
			e := n.raft.Engine()
			if e == nil || !e.Leads() {
				return 0
			}
			return float64(n.gather(e).Diverged())
		}),
		gauge("muster_cluster_diverged", "1 if the leader reports that this node's control state differs from the majority's, or while the state is being refetched.", func() float64 {
			return boolToFloat(n.raft.Diverged()+n.fsm.Doubted() != "")
		}),
		gauge("muster_cluster_halted", "1 if this node has stopped applying the Raft log because its release is too old.", func() float64 {
			return boolToFloat(n.fsm.Halted() != "")
		}),
		gauge("muster_cluster_version", "Active cluster version, which all members support.",
			func() float64 { return float64(n.State().Version()) }),
		gauge("muster_cluster_disk_free_bytes", "Free disk space for the control state, not counting the space reserved for the ballast file.",
			func() float64 { return float64(n.disk.Space().Left) }),
		gauge("muster_cluster_disk_wanted_bytes", "Free disk space below which a leader refuses changes.",
			func() float64 { return float64(n.disk.FullBytes) }),
		gauge("muster_cluster_ballast_bytes", "Size of the ballast file that reserves disk space for the control state. 0 while it is deleted to free space.",
			func() float64 { return float64(n.disk.BallastBytes - n.disk.Space().Missing) }),
		gauge("muster_cluster_raft_silent_seconds", "How long Raft's main loop has been unresponsive.",
			func() float64 { return n.watchdog.Silent(time.Now()).Seconds() }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "muster_cluster_raft_restarts_total",
			Help: "Restarts of Raft within this process because a leadership transfer was stuck.",
		}, func() float64 { return float64(n.raft.Restarts()) }),
		gauge("muster_cluster_leader_seen_timestamp_seconds", "Last time at which this node knew a leader. 0 if it never has.", func() float64 {
			if at := n.sightings.LastLeader(); !at.IsZero() {
				return float64(at.Unix())
			}
			return 0
		}),
		gauge("muster_cluster_clock_offset_seconds", "This node's clock minus the median of the members' clocks.",
			func() float64 { return n.ClockOffset().Seconds() }),
	}
	out = append(out, impairedGauges(n)...)
	out = append(out, n.tasks.Metrics.Steps, n.tasks.Metrics.StepsLeft)
	out = append(out, n.certs.Collectors(gauge)...)
	return append(out, n.schedule.Collectors()...)
}

// impairedGauges returns one gauge for each cause. Every node reports all members, because an impaired node may
// not be scraped.
func impairedGauges(n *Node) (out []prometheus.Collector) {
	for _, cause := range []string{health.CauseDisk, health.CauseLink, health.CauseState} {
		out = append(out, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name:        "muster_cluster_impaired",
			Help:        "Number of members that run but count as failed, because of a hung disk, a broken link or a stale control state.",
			ConstLabels: prometheus.Labels{"cause": cause},
		}, func() float64 { return float64(n.view.Impaired(cause)) }))
	}
	return out
}

// register registers all collectors or none.
func register(reg prometheus.Registerer, all []prometheus.Collector) error {
	for i, c := range all {
		if err := reg.Register(c); err != nil {
			unregister(reg, all[:i])
			return fmt.Errorf("register cluster metrics: %w", err)
		}
	}
	return nil
}

func unregister(reg prometheus.Registerer, all []prometheus.Collector) {
	for _, c := range all {
		reg.Unregister(c)
	}
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
