package testbed

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// CreateTenant creates a tenant with the given value of the shards setting.
func (r *Run) CreateTenant(ctx context.Context, id, shards string, flags ...string) error {
	if _, err := r.Fleet.Nodes[0].CLI(ctx, append([]string{"tenant", "create", id, "--shards", shards}, flags...)...); err != nil {
		return fmt.Errorf("create tenant %s: %w", id, err)
	}
	return nil
}

// UseAllSlots makes all slots the default for tenants, so that every node holds series of each tenant.
func (r *Run) UseAllSlots(ctx context.Context) error {
	if _, err := r.Fleet.Nodes[0].CLI(ctx, "settings", "set", "tenant_defaults.shards=all"); err != nil {
		return fmt.Errorf("set the default shards: %w", err)
	}
	return nil
}

// RouteChanges returns how often a tenant's ring or its number of shards has changed.
func RouteChanges(ctx context.Context, n *fleet.Node, tenant string) (int, error) {
	var routes struct{ Past []struct{} }
	_, err := n.AdminGet(ctx, "/api/v1/tenants/"+tenant+"/ring", &routes)
	return len(routes.Past), err
}

const (
	// reshardEvery is the mean interval between changes of shards, and the timeout of each change.
	reshardEvery = 3 * time.Second
	// maxReshards keeps a tenant below the cluster's limit on route changes.
	maxReshards = 200
)

// Reshard keeps giving the tenants a random number of shards, through random nodes, until stop is
// called. Changes may fail during faults. The first call of stop records a failed check if none succeeded.
func (r *Run) Reshard(ctx context.Context, tenants ...string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	nodes, random := slices.Clone(r.Fleet.Nodes), rand.New(rand.NewPCG(r.Seed, 1))
	changes := 0
	var running sync.WaitGroup
	running.Go(func() {
		for i := 0; changes < maxReshards && ctx.Err() == nil; i++ {
			shards := []string{"auto", "1", "2", "8", "all"}[random.IntN(5)]
			limited, done := context.WithTimeout(ctx, reshardEvery)
			if _, err := nodes[random.IntN(len(nodes))].CLI(limited, "tenant", "set", tenants[i%len(tenants)], "--shards", shards); err == nil {
				changes++
				_ = fleet.Rest(ctx, time.Duration(random.Int64N(int64(2*reshardEvery))))
			}
			done()
			_ = fleet.Rest(ctx, 100*time.Millisecond)
		}
	})
	return sync.OnceFunc(func() {
		cancel()
		running.Wait()
		r.Say("the shards of %v were set %d times", tenants, changes)
		if changes == 0 {
			r.Found("no change of shards succeeded: nothing was tested")
		}
	})
}
