package cluster

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// collectorsOf are the metrics of a node. Their values are read when they are scraped.
func collectorsOf(n *Node) []prometheus.Collector {
	gauge := func(name, help string, f func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, f)
	}
	out := []prometheus.Collector{
		gauge("muster_cluster_revision", "Newest revision of the control state that this node has applied.",
			func() float64 { return float64(n.fsm.Applied()) }),
		gauge("muster_cluster_members", "Members of the cluster, as this node knows them.",
			func() float64 { return float64(len(n.State().Members())) }),
		gauge("muster_cluster_is_leader", "1 on the node that leads.", func() float64 {
			e := n.raft.Engine()
			return truth(e != nil && e.Leads())
		}),
		gauge("muster_cluster_raft_term", "Raft's term: it rises with each election.", func() float64 {
			if e := n.raft.Engine(); e != nil {
				return float64(e.Raft.CurrentTerm())
			}
			return 0
		}),
		gauge("muster_cluster_has_leader", "1 while this node knows a leader.", func() float64 {
			_, ok := n.Leader()
			return truth(ok)
		}),
		gauge("muster_cluster_diverged_members", "Members whose control state differs from the majority's; the leader knows.", func() float64 {
			e := n.raft.Engine()
			if e == nil || !e.Leads() {
				return 0
			}
			return float64(n.gather(e).Diverged())
		}),
		gauge("muster_cluster_diverged", "1 while the leader says that this node's control state differs from the majority's, or it is being fetched anew.", func() float64 {
			return truth(n.raft.Diverged()+n.fsm.Doubted() != "")
		}),
		gauge("muster_cluster_halted", "1 while this node applies nothing more, because its software is too old for the log.", func() float64 {
			return truth(n.fsm.Halted() != "")
		}),
		gauge("muster_cluster_version", "Cluster version: what all members understand.",
			func() float64 { return float64(n.State().Version()) }),
		gauge("muster_cluster_disk_free_bytes", "Room for the control state, as if the ballast were in its place.",
			func() float64 { return float64(max(n.disk.Left(), 0)) }),
		gauge("muster_cluster_disk_wanted_bytes", "With less room than this a leader refuses changes.",
			func() float64 { return float64(n.disk.FullBytes) }),
		gauge("muster_cluster_ballast_bytes", "Size of the ballast that is held back on the disk of the control state; 0 while it is given up.",
			func() float64 { return float64(n.disk.BallastBytes - n.disk.Missing()) }),
		gauge("muster_cluster_raft_silent_seconds", "How long Raft's main loop has owed a sign of life.",
			func() float64 { return n.watchdog.Silent(time.Now()).Seconds() }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "muster_cluster_raft_restarts_total",
			Help: "Times that Raft was started anew in this process, because a leadership transfer did not end.",
		}, func() float64 { return float64(n.raft.Restarts()) }),
		gauge("muster_cluster_leader_seen_timestamp_seconds", "When this node last knew a leader; 0: never.", func() float64 {
			if at := n.sightings.LastLeader(); !at.IsZero() {
				return float64(at.Unix())
			}
			return 0
		}),
		gauge("muster_cluster_clock_offset_seconds", "This node's clock minus the median of the members' clocks.",
			func() float64 { return n.ClockOffset().Seconds() }),
	}
	out = append(out, n.tasks.Metrics.Steps, n.tasks.Metrics.StepsLeft)
	out = append(out, n.certs.Collectors(gauge)...)
	return append(out, n.schedule.Collectors()...)
}

// register registers all collectors or none.
func register(reg prometheus.Registerer, all []prometheus.Collector) error {
	for i, c := range all {
		if err := reg.Register(c); err != nil {
			unregister(reg, all[:i])
			return fmt.Errorf("cluster metrics: %w", err)
		}
	}
	return nil
}

func unregister(reg prometheus.Registerer, all []prometheus.Collector) {
	for _, c := range all {
		reg.Unregister(c)
	}
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
