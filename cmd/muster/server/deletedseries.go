package server

import (
	"time"

	"github.com/muster-metrics/muster/cmd/muster/server/deletedseries"
	"github.com/muster-metrics/muster/tsdb"
)

func (n *Node) deletedSeriesConfig() deletedseries.Config {
	return deletedseries.Config{
		State:    n.Cluster.State,
		Replayed: n.Ready.replayed.Load,
		DB:       n.TSDB,
		Every:    n.cfg.Timing.Interval(time.Second),
		Log:      n.component("tsdb"),
	}
}

func (n *Node) newSeriesEraser() *deletedseries.Eraser {
	return &deletedseries.Eraser{
		Config: n.deletedSeriesConfig(),
		Storage: tsdb.Eraser{
			DB:      n.TSDB,
			Adopted: n.Custodian.Erased,
		},
	}
}
