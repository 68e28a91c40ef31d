package server

import (
	"time"

	"github.com/muster-metrics/muster/cluster/roster"
)

// now returns this node's clock, or the cluster time if the clock is wrong. The cluster time
// lags by the delay of heartbeats, so a query at that time could miss the newest samples.
func (n *Node) now() time.Time {
	own, cluster := time.Now(), n.Cluster.Time()
	if own.Sub(cluster).Abs() > roster.MaxClockOffset {
		return cluster
	}
	return own
}

// deletionTime returns the time by which blocks expire; the zero time while nothing may be deleted.
func (n *Node) deletionTime() time.Time {
	if !n.StateConfirmed.Load() {
		return time.Time{}
	}
	return n.Cluster.DeletionTime()
}
