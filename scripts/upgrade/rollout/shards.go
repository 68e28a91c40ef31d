package rollout

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// spreadTenants puts the tenants with recorded samples on all nodes of their rings, so that each node's
// upgrade or removal affects them. Older releases do that by default.
func spreadTenants(ctx context.Context, n *fleet.Node, version int) error {
	if version < copyingVersion {
		return nil
	}
	for _, id := range writtenTenants {
		if _, err := n.CLI(ctx, "tenant", "set", id, "--shards", "all"); err != nil {
			return err
		}
	}
	return nil
}

// checkShards checks that the upgrade has left the tenants on their slots.
func (u *upgrade) checkShards(ctx context.Context) error {
	want := "all"
	if u.version >= copyingVersion {
		want = "auto"
	}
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
		if tenant.Defaults.Shards != want || changes > 0 {
			u.Found("after the upgrade, tenant %s has shards %q and %d former routes, want %s and none", id, tenant.Defaults.Shards, changes, want)
		}
	}
	return nil
}

// changeShards changes the shards of two upgraded tenants under load. No write may be refused.
func (u *upgrade) changeShards(ctx context.Context) error {
	defer u.load.Close()
	stop := u.load.Open(ctx, 800, 0)
	defer stop()
	first, next := u.Fleet.Nodes[0], []string{"auto", "1"}
	if u.version >= copyingVersion {
		next = []string{"all", "4"}
	}
	for i, shards := range next {
		if _, err := first.CLI(ctx, "tenant", "set", loaded[i], "--shards", shards); err != nil {
			return fmt.Errorf("set the shards of tenant %s: %w", loaded[i], err)
		}
		err := fleet.AwaitWithin(ctx, retryTimeout, 200*time.Millisecond, func(ctx context.Context) error {
			changes, err := testbed.RouteChanges(ctx, first, loaded[i])
			if err == nil && changes == 0 {
				err = fmt.Errorf("tenant %s still uses the same slots after its shards were set to %s", loaded[i], shards)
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
