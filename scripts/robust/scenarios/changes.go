package scenarios

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// TimeChanges measures how long a tenant update takes on an idle cluster until every node has
// applied it. The updates are sequential, and are sent to each node in turn.
func TimeChanges(ctx context.Context, r *testbed.Run, times int) error {
	if err := r.Start(ctx, proxied); err != nil {
		return err
	}
	defer r.Stop()
	var took []time.Duration
	for i := range times {
		var t tenantBody
		t.Limits.Burst = int64(i + 1)
		began := time.Now()
		if err := r.Fleet.Nodes[i%len(r.Fleet.Nodes)].AdminPut(ctx, tenantPath(fmt.Sprintf("timed-%d", i%20)), t); err != nil {
			return fmt.Errorf("change %d: %w", i, err)
		}
		took = append(took, time.Since(began))
	}
	r.Summary = fmt.Sprintf("tenant update latency: median %v, 99th percentile %v (%d updates through three nodes in turn)",
		load.Quantile(took, 0.5).Round(100*time.Microsecond), load.Quantile(took, 0.99).Round(100*time.Microsecond), len(took))
	return nil
}
