package server

import (
	"time"

	"github.com/muster-metrics/muster/cluster/roster"
)

// now returns the local time, or the cluster time if the local clock is too far off. The local
// clock is preferred because the cluster time lags by the heartbeat delay, so a query at that time
// could miss the newest samples.
func (n *Node) now() time.Time {
	own, cluster := time.Now(), n.Cluster.Time()
	if own.Sub(cluster).Abs() > roster.MaxClockOffset {
		return cluster
	}
	return own
}

// deletionTime returns the current time for deciding whether a block has expired. It returns the
// zero time while nothing may be deleted, for example until a leader has confirmed this node's
// control state.
func (n *Node) deletionTime() time.Time {
	if !n.StateConfirmed.Load() || n.Cluster.HasFormerState() {
		return time.Time{}
	}
	return n.Cluster.DeletionTime()
}
