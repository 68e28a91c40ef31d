package server

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
)

// afterHold calls run once the cluster has a version that this release serves; see state.ServedVersion. It returns nil
// if ctx ends first.
func (n *Node) afterHold(ctx context.Context, run func(context.Context) error) error {
	select {
	case <-n.served:
		return run(ctx)
	case <-ctx.Done():
		return nil
	}
}

// awaitHoldsEnd closes n.served when the cluster is not held, and logs the members that it waits for.
func (n *Node) awaitHoldsEnd(ctx context.Context) {
	for logged := ""; ; {
		reason := n.Ready.hold()
		if reason == "" {
			close(n.served)
			return
		}
		if reason != logged {
			n.log.Warn("node serves no samples until the cluster version is raised", "reason", reason)
			logged = reason
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(n.cfg.Timing.Interval(100 * time.Millisecond)):
		}
	}
}

// hold returns why the cluster is held and for which members it waits, or "". It builds this node's report, so Failed must
// not call it.
func (r *readiness) hold() string {
	st := r.cluster.State()
	if !st.IsHeld() {
		return ""
	}
	return health.Hold(st, r.cluster.Health())
}
