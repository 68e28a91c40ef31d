package rollout

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// removalUpgrade is an upgrade of a cluster that has removed one node and is removing another.
type removalUpgrade struct {
	*testbed.Run
	written time.Time
	version int // cluster version before the upgrade
}

// UpgradeDuringRemoval tests an upgrade in the middle of a node removal. With an old release, it
// removes n5, whose blocks another node adopts or copies, and starts removing n4.
// Only these two nodes have the samples of the tenant named "solo". It then upgrades the nodes, n4
// last. The removal must finish, adopted/ must become empty, and all samples must be readable
// whenever all members are running.
func UpgradeDuringRemoval(ctx context.Context, r *testbed.Run, release Release) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	// Keep the default block duration. A target copies one block's time range at a time, so short blocks
	// would slow it down.
	bucket := fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", filepath.Join(r.Dir, "bucket"))
	if err := r.Start(ctx, fleet.Config{Binary: release.Binary, Nodes: 5, Args: []string{"--objstore.config", bucket}}); err != nil {
		return err
	}
	defer r.Stop()
	version, err := versionOf(ctx, r.Fleet)
	if err != nil {
		return err
	}
	u, began := &removalUpgrade{Run: r, written: time.Now(), version: version}, time.Now()
	for _, step := range []func(context.Context) error{u.leaveAdopted, u.beginRemoval, u.upgradeOthers, u.finishRemoval} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	r.Summary = fmt.Sprintf("the samples of both removed nodes were copied in %v", time.Since(began).Round(time.Second))
	return nil
}

// adopts reports whether the release keeps a removed node's blocks in adopted/ instead of copying them.
func (u *removalUpgrade) adopts() bool { return u.version < copyingVersion }

// cli runs a command on n1 and retries on failure, because there may be no leader yet, or a node
// may not have sent its first heartbeat.
func (u *removalUpgrade) cli(ctx context.Context, args ...string) error {
	return fleet.AwaitWithin(ctx, 4*retryTimeout, time.Second, func(ctx context.Context) error {
		_, err := u.Fleet.Nodes[0].CLI(ctx, args...)
		return err
	})
}

func (u *removalUpgrade) leaveAdopted(ctx context.Context) error {
	first := u.Fleet.Nodes[0]
	if _, err := createObjects(ctx, first, u.Dir, "n4,n5"); err != nil {
		return err
	}
	if err := spreadTenants(ctx, first, u.version); err != nil {
		return err
	}
	if err := u.Fleet.Settle(ctx); err != nil {
		return err
	}
	if err := write(ctx, first, finished, u.written); err != nil {
		return err
	}
	if err := write(ctx, first, late, u.written.Add(-30*time.Minute)); err != nil {
		return err
	}
	if err := u.cli(ctx, "cluster", "remove", "n5"); err != nil {
		return err
	}
	if u.adopts() && len(adoptedBlocks(u.Dir)) == 0 {
		return errors.New("no node has taken over the blocks of n5")
	}
	if err := u.Fleet.Remove(u.Fleet.Node("n5")); err != nil {
		return err
	}
	return u.Fleet.Settle(ctx)
}

// adoptedBlocks returns the blocks that the nodes under dir took over from removed nodes and still
// keep in their adopted/ directories.
func adoptedBlocks(dir string) []string {
	found, _ := filepath.Glob(filepath.Join(dir, "n*", "adopted", "*", "*", "*", "meta.json")) // Glob fails only for an invalid pattern.
	return found
}

// beginRemoval starts removing node n4. It first enables maintenance mode, so that n4's slots do not
// move and the removal stays unfinished.
func (u *removalUpgrade) beginRemoval(ctx context.Context) error {
	if err := u.cli(ctx, "settings", "set", "maintenance=true"); err != nil {
		return err
	}
	if err := u.cli(ctx, "ring", "set", "single", "--nodes", "n3,n4"); err != nil {
		return err
	}
	return u.awaitStatus(ctx, `"removing"`, func(ctx context.Context) {
		_, _ = u.Fleet.Nodes[0].CLI(ctx, "cluster", "remove", "n4", "--timeout", "1s") // The command times out, but the removal continues.
	})
}

// awaitStatus runs the callback repeatedly until the cluster status contains the given text.
func (u *removalUpgrade) awaitStatus(ctx context.Context, text string, do func(context.Context)) error {
	return fleet.AwaitWithin(ctx, 2*retryTimeout, 500*time.Millisecond, func(ctx context.Context) error {
		do(ctx)
		status, err := u.Fleet.Nodes[0].Admin(ctx, http.MethodGet, "/api/v1/cluster/status", nil, nil)
		if err == nil && !strings.Contains(string(status.Body), text) {
			err = fmt.Errorf("the status does not contain %q: %s", text, status.Body)
		}
		return err
	})
}

// upgradeOthers upgrades the nodes that remain members. n4, which still runs the old release, then
// tries to hand its blocks to one of them, or is the source of their copying.
func (u *removalUpgrade) upgradeOthers(ctx context.Context) error {
	for _, n := range u.Fleet.Nodes[:3] {
		if err := u.restart(ctx, n); err != nil {
			return err
		}
	}
	if err := u.cli(ctx, "settings", "set", "maintenance=false"); err != nil || !u.adopts() {
		return err
	}
	return u.awaitStatus(ctx, "upgrade all nodes", u.requireSamples)
}

func (u *removalUpgrade) finishRemoval(ctx context.Context) error {
	leaver := u.Fleet.Node("n4")
	if u.adopts() { // a release that copies can leave without being upgraded
		if err := u.restart(ctx, leaver); err != nil {
			return err
		}
	}
	err := fleet.AwaitWithin(ctx, 5*time.Minute, 500*time.Millisecond, func(ctx context.Context) error {
		u.requireSamples(ctx)
		st, err := u.Fleet.Nodes[0].Status(ctx)
		if kept := adoptedBlocks(u.Dir); err == nil && (len(st.Nodes) > 3 || len(kept) > 0) {
			err = fmt.Errorf("the cluster has not reached the expected state: %d members, %d blocks kept for removed nodes, problems %q", len(st.Nodes), len(kept), st.Problems)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := u.Fleet.Remove(leaver); err != nil {
		return err
	}
	if err := u.Fleet.Settle(ctx); err != nil {
		return err
	}
	u.requireSamples(ctx)
	if err := fleet.AwaitWithin(ctx, retryTimeout, time.Second, u.Fleet.Nodes[0].Verify); err != nil {
		u.Found("%v", err)
	}
	return nil
}

// restart restarts a node with the new binary.
func (u *removalUpgrade) restart(ctx context.Context, n *fleet.Node) error {
	n.Stop()
	n.SetBinary(u.Binary)
	if err := n.Start(ctx); err != nil {
		return err
	}
	u.Say("upgraded %s", n.Name)
	u.requireSamples(ctx)
	return nil
}

// requireSamples checks that each remaining node returns all samples. A query may fail while a node
// starts or a leader is elected, but a complete result must be correct.
func (u *removalUpgrade) requireSamples(ctx context.Context) {
	const want = seriesPerTenant * (finished + late)
	for _, n := range u.Fleet.Nodes[:3] {
		for _, tenant := range []string{"team-a", "solo"} {
			err := fleet.AwaitWithin(ctx, retryTimeout/3, 200*time.Millisecond, func(ctx context.Context) error {
				sum, err := n.Sum(ctx, tenant, "sum(sum_over_time(kept[2h]))", u.written.Add(time.Second))
				if err == nil && sum != want {
					u.Found("%s: the samples of tenant %s add up to %d, want %d", n.Name, tenant, sum, want)
				}
				return err
			})
			if err != nil {
				u.Found("cannot read the samples of tenant %s: %v", tenant, err)
			}
		}
	}
}
