package bootstrap

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// defaultSilence is how long a member must be silent before a node with its name and an empty
// data directory takes its place by itself.
const defaultSilence = 10 * time.Minute

// checkReplace says whether a node may give up the data directory of the member of its name:
// nil if all acknowledged samples are safe without it.
//
// After one replacement the cluster has fewer copies of older samples, and another one could lose
// some until the backfill has ended.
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
			return fmt.Errorf("the data directory of %s was given up at %s, and the other nodes do not hold all copies again yet",
				s.GetNode(), lost.UTC().Format(time.RFC3339))
		}
	}
	// Before this node has started, it could not hear the other one.
	if silent := min(now.Sub(a.Cluster.LastHeard(m.GetName())), now.Sub(a.Started)); silent < silence {
		return fmt.Errorf("the former directory may come back: it has been silent for %v, and %v are wanted", silent.Round(time.Second), silence)
	}
	if err := a.Complete(ctx, retained); err != nil {
		return fmt.Errorf("the other nodes do not have all of its samples: %w", err)
	}
	return nil
}
