package rollout

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// checkAllSlots checks that the upgrade has left the tenants on all slots of their ring.
func (u *upgrade) checkAllSlots(ctx context.Context) error {
	for _, id := range loaded {
		var tenant struct {
			Defaults struct{ Shards string } `json:"effective_defaults"`
		}
		if _, err := u.Fleet.Nodes[0].AdminGet(ctx, "/api/v1/tenants/"+id+"?effective_defaults=true", &tenant); err != nil {
			return err
		}
		changes, err := testbed.RouteChanges(ctx, u.Fleet.Nodes[0], id)
		if err != nil {
			return err
		}
		if tenant.Defaults.Shards != "all" || changes > 0 {
			u.Found("after the upgrade, tenant %s has shards %q and %d former routes, want all and none", id, tenant.Defaults.Shards, changes)
		}
	}
	return nil
}

// shrinkTenants switches one upgraded tenant to automatic shards and another to one shard, under
// load. No write may be refused.
func (u *upgrade) shrinkTenants(ctx context.Context) error {
	defer u.load.Close()
	stop := u.load.Open(ctx, 800, 0)
	defer stop()
	first := u.Fleet.Nodes[0]
	for i, shards := range []string{"auto", "1"} {
		if _, err := first.CLI(ctx, "tenant", "set", loaded[i], "--shards", shards); err != nil {
			return fmt.Errorf("set the shards of tenant %s: %w", loaded[i], err)
		}
		err := fleet.AwaitWithin(ctx, retryTimeout, 200*time.Millisecond, func(ctx context.Context) error {
			changes, err := testbed.RouteChanges(ctx, first, loaded[i])
			if err == nil && changes == 0 {
				err = fmt.Errorf("tenant %s still uses all slots after its shards were set to %s", loaded[i], shards)
			}
			return err
		})
		if err != nil {
			return err
		}
		if err := fleet.Rest(ctx, 2*time.Second); err != nil { // Write some samples under the new route.
			return err
		}
	}
	stop()
	u.note("nobody")
	return nil
}
