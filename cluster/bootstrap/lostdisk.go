package bootstrap

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// defaultSilence is how long a member must be unreachable before a node with the same name and an
// empty data directory automatically replaces it.
const defaultSilence = 10 * time.Minute

// checkReplace returns nil if a member's data directory can be abandoned without losing any
// acknowledged samples.
//
// After a replacement the cluster has fewer replicas of older samples, so a second replacement
// could lose samples until the copying is complete.
func (a *Admission) checkReplace(ctx context.Context, st *state.State, m *clusterpb.Member) error {
	now := time.Now()
	silence := defaultSilence
	if a.Silence != nil {
		silence = a.Silence()
	}
	retained := time.UnixMilli(health.ExpiryTime(a.Cluster.Health(), a.Cluster.Time().UnixMilli()) - st.LongestRetention())
	if st.RetainsForever() {
		retained = time.UnixMilli(0)
	}
	for _, s := range st.Stores() {
		lost := time.UnixMilli(s.GetLostTimeMs())
		if s.GetLost() != 0 && lost.After(retained) &&
			len(health.CoverageOf(st, a.Cluster.Health(), a.Cluster.Time().UnixMilli()).Of(health.Repairing, health.Unavailable, health.Lost)) > 0 {
			return fmt.Errorf("the data directory of %s was abandoned at %s, and the other nodes have not restored all replicas yet",
				s.GetNode(), lost.UTC().Format(time.RFC3339))
		}
	}
	// Count the time that the member has been unreachable only from this node's start, because this
	// node could not observe it before.
	if silent := min(now.Sub(a.Cluster.LastHeard(m.GetName())), now.Sub(a.Started)); silent < silence {
		return fmt.Errorf("the previous directory may still return: it has been unreachable for %v, and %v are required", silent.Round(time.Second), silence)
	}
	if err := a.Complete(ctx, retained); err != nil {
		return fmt.Errorf("the other nodes do not have all of its samples: %w", err)
	}
	return nil
}
