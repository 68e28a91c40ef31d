package server

import (
	"time"

	"github.com/muster-metrics/muster/cmd/muster/deletedseries"
)

func deletedSeriesConfig(n *Node) deletedseries.Config {
	return deletedseries.Config{
		State: n.Cluster.State, Replayed: n.Ready.replayed.Load, DB: n.TSDB, Every: n.cfg.Timing.Interval(time.Second), Log: n.component("tsdb"),
	}
}
