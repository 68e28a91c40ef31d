// Package rollout upgrades a cluster of a released binary to this one, node by node,
// while samples are written, and checks that nothing that users rely on has changed.
//
//	release.go     builds the released binary from the history
//	inventory.go   creates objects and samples of each kind, and records the answers about them
//	documented.go  runs commands from the release's documentation
//	answers.go     runs commands and compares their answers
//	upgrade.go     upgrades the cluster and checks it
//	removal.go     upgrades a cluster while a node is being removed
//	archive.go     keeps a data directory of a release, for the tests of later ones
package rollout

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// Upgrade of a cluster of a release.
type Upgrade struct {
	Release Release // runs before the upgrade
	// AwaitVersion waits until the cluster speaks the newest version, which it does a
	// minute after the last node has learnt it.
	AwaitVersion bool
}

// upgrade is an upgrade in progress.
type upgrade struct {
	*testbed.Run
	Upgrade
	load      *load.Load
	inventory *Inventory
}

// Run starts a cluster of the release, upgrades it to the binary of r, and checks it. An error
// means that it could not be checked.
func (c Upgrade) Run(ctx context.Context, r *testbed.Run) error {
	u := &upgrade{Run: r, Upgrade: c}
	began := time.Now()
	if err := u.form(ctx); err != nil {
		return fmt.Errorf("a cluster of %s: %w", c.Release.Name, err)
	}
	defer r.Stop()
	u.Say("documented commands, on the release itself")
	answers, err := runDocumented(ctx, typed(c.Release.Binary, u.Fleet.Nodes[0]), c.Release.Name, filepath.Join(r.Dir, "session"))
	if err != nil {
		return err
	}
	before, err := versionOf(ctx, u.Fleet)
	if err != nil {
		return err
	}
	if err := u.replaceAll(ctx); err != nil {
		return err
	}
	if err := u.compare(ctx, answers, before); err != nil {
		return err
	}
	after, err := versionOf(ctx, u.Fleet)
	if err == nil && c.AwaitVersion {
		after, err = u.awaitNewVersion(ctx, after)
	}
	samples := int64(0)
	for _, n := range u.load.Acknowledged() {
		samples += n
	}
	u.Summary = fmt.Sprintf("upgraded in %v: %d samples acknowledged meanwhile, cluster version %d, then %d", time.Since(began).Round(time.Second), samples, before, after)
	if samples == 0 {
		u.Found("nothing was written during the upgrade: nothing was tested")
	}
	return err
}

// form starts one node more than needed, and removes it when it alone has some samples.
func (u *upgrade) form(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	if err := u.Start(ctx, fleet.Config{Binary: u.Release.Binary, Nodes: u.Nodes + 1, Args: serverArgs(filepath.Join(u.Dir, "bucket"))}); err != nil {
		return err
	}
	if err := u.fill(ctx); err != nil {
		u.Stop()
		return err
	}
	return nil
}

// serverArgs are each node's arguments. A long quorum timeout keeps writes from failing
// on a busy machine.
func serverArgs(bucket string) []string {
	return []string{
		"--tsdb.block-duration", BlockDuration.String(), "--write-quorum-timeout", "50s",
		"--objstore.config", fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", bucket),
	}
}

func (u *upgrade) fill(ctx context.Context) error {
	nodes := u.Fleet.Nodes
	first, leaver := nodes[0], nodes[u.Nodes]
	for _, tenant := range loaded { // else the first write makes them, and the list of tenants has changed
		if _, err := first.CLI(ctx, "tenant", "create", tenant); err != nil {
			return err
		}
	}
	var err error
	if u.inventory, err = createObjects(ctx, first, u.Dir, nodes[u.Nodes-1].Name+","+leaver.Name); err != nil {
		return err
	}
	if err := u.Fleet.Settle(ctx); err != nil {
		return err
	}
	now := time.Now()
	if err := errors.Join(write(ctx, first, finished, now), write(ctx, nodes[1], late, now.Add(-30*time.Minute))); err != nil {
		return err
	}
	u.Say("%s leaves", leaver.Name)
	if _, err := first.CLI(ctx, "cluster", "remove", leaver.Name); err != nil {
		return err
	}
	if adopted, err := filepath.Glob(filepath.Join(u.Dir, "n*", "adopted", "*", "solo.*", "*", "meta.json")); err != nil || len(adopted) == 0 {
		return fmt.Errorf("nobody keeps the blocks of %s: %w", leaver.Name, err)
	}
	if err := u.Fleet.Remove(leaver); err != nil {
		return err
	}
	if err := u.Fleet.Settle(ctx); err != nil {
		return err
	}
	if err := awaitBlocks(ctx, u.Fleet.Nodes); err != nil {
		return err
	}
	end := time.Now()
	if err := errors.Join(write(ctx, nodes[1], late, now.Add(-20*time.Minute)), write(ctx, first, uncut, end)); err != nil {
		return err
	}
	return u.inventory.recordAnswers(ctx, typed(u.Release.Binary, first), end)
}

// loaded are the tenants that write during the upgrade.
var loaded = []string{"load-a", "load-b"}

// replaceAll upgrades one node after the other, the leader first, while the others are
// written to.
func (u *upgrade) replaceAll(ctx context.Context) error {
	var err error
	u.load, err = load.New(load.Config{Tenants: loaded, Series: 400, PerRequest: 100, Labels: 10}, load.TargetsOf(u.Fleet.Nodes))
	if err != nil {
		return err
	}
	defer u.load.Close()
	stop := u.load.Open(ctx, 800, 0)
	defer stop()
	for i, n := range u.Fleet.Nodes {
		if err := u.replace(ctx, n); err != nil {
			return fmt.Errorf("%s with the new binary: %w", n.Name, err)
		}
		u.Say("%s is new: %d of %d", n.Name, i+1, u.Nodes)
	}
	stop()
	u.note("nobody")
	return u.CountBack(ctx, u.load)
}

func (u *upgrade) replace(ctx context.Context, n *fleet.Node) error {
	u.load.SetTargets(load.TargetsOf(u.Fleet.Others(n)))
	if n == u.Fleet.Nodes[0] { // the others are just stopped; the last one alone has samples, and must not be drained
		if err := drain(ctx, n); err != nil {
			return err
		}
	}
	n.Stop()
	n.SetBinary(u.Binary)
	if err := n.Start(ctx); err != nil {
		return err
	}
	if err := u.Fleet.Settle(ctx); err != nil {
		return err
	}
	if err := n.AwaitReady(ctx); err != nil {
		return err
	}
	u.note(n.Name)
	u.load.SetTargets(load.TargetsOf(u.Fleet.Nodes))
	u.agree(ctx)
	return fleet.Rest(ctx, reconnectTime)
}

// reconnectTime is how long a node runs before the next one stops. Its peers, also those of a release,
// try to connect only every quarter of a second, and miss it until then (docs/limits.md).
const reconnectTime = 2 * time.Second

// drain drains a node as the documentation says, again while other nodes have not
// reported yet.
func drain(ctx context.Context, n *fleet.Node) error {
	return fleet.AwaitWithin(ctx, patience, time.Second, func(ctx context.Context) error {
		_, err := n.CLI(ctx, "cluster", "drain", n.Name, "--reason", "upgrade")
		return err
	})
}

// note records requests that other nodes than the one being upgraded refused.
func (u *upgrade) note(away string) {
	for _, r := range u.load.Take().Refused() {
		if r.Target != away {
			u.Found("%s refused a write while %s was away: %d %s", r.Target, away, r.Status, r.Says)
		}
	}
}

// agree runs `cluster verify` on every node.
func (u *upgrade) agree(ctx context.Context) {
	for _, n := range u.Fleet.Nodes {
		if err := fleet.AwaitWithin(ctx, patience, 200*time.Millisecond, n.Verify); err != nil {
			u.Found("%v", err)
		}
	}
	// A node whose state differs puts it aside and fetches another: that heals, and is
	// found all the same.
	diverged, _ := filepath.Glob(filepath.Join(u.Dir, "n*", "raft", "diverged*"))
	for _, at := range diverged {
		u.Found("a control state differed: %s", at)
	}
}

// unchanged checks on every node that everything is still there.
func (u *upgrade) unchanged(ctx context.Context, when string) {
	for _, n := range u.Fleet.Nodes {
		for _, finding := range typed(u.Binary, n).Changed(ctx, u.inventory.Answers) {
			u.Found("%s, on %s: %s", when, n.Name, finding)
		}
	}
}

// compare checks that everything is still there and that the documented commands have the
// same effect, with the new binary and with the old one against a new node.
func (u *upgrade) compare(ctx context.Context, before []Answer, version int) error {
	u.unchanged(ctx, "upgraded")
	for name, binary := range map[string]string{"the new binary": u.Binary, u.Release.Name + "'s binary": u.Release.Binary} {
		u.Say("documented commands, typed at %s", name)
		now, err := runDocumented(ctx, typed(binary, u.Fleet.Nodes[0]), u.Release.Name, filepath.Join(u.Dir, "session"))
		if err != nil {
			return err
		}
		// The release reads its own snapshots, and those of its cluster version.
		if speaks, err := versionOf(ctx, u.Fleet); err != nil || binary == u.Release.Binary && speaks != version {
			u.Say("not compared: the cluster speaks version %d by now", speaks)
			continue
		}
		for _, finding := range compareAnswers(before, now) {
			u.Found("typed at %s: %s", name, finding)
		}
	}
	return nil
}

// versionOf is the cluster version.
func versionOf(ctx context.Context, f *fleet.Fleet) (version int, err error) {
	err = f.Nodes[0].Metrics(ctx, func(name string, value float64) {
		if name == "muster_cluster_version" {
			version = int(value)
		}
	})
	return version, err
}

// awaitNewVersion waits until the cluster has the version of a new cluster and has backfilled the adopted
// blocks, and checks everything again.
func (u *upgrade) awaitNewVersion(ctx context.Context, now int) (int, error) {
	f, err := fleet.Start(ctx, fleet.Config{Binary: u.Binary, Dir: filepath.Join(u.Dir, "newest"), Nodes: 1, Factor: 1})
	if err != nil {
		return now, err
	}
	newest, err := versionOf(ctx, f)
	f.Stop()
	if err != nil {
		return now, err
	}
	u.Say("the cluster speaks version %d, and %d soon", now, newest)
	waiting, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for now != newest {
		if err := fleet.Rest(waiting, time.Second); err != nil {
			return now, fmt.Errorf("the cluster still speaks version %d, not %d: %w", now, newest, err)
		}
		if now, err = versionOf(waiting, u.Fleet); err != nil {
			return now, err
		}
	}
	err = fleet.Await(waiting, time.Second, func() error {
		u.unchanged(ctx, fmt.Sprintf("at cluster version %d", newest))
		if kept := adoptedBlocks(u.Dir); len(kept) > 0 {
			return fmt.Errorf("%d adopted blocks are left, such as %s", len(kept), kept[0])
		}
		return nil
	})
	if err != nil {
		return now, err
	}
	u.unchanged(ctx, "after the backfill of the adopted blocks")
	u.agree(ctx)
	return now, u.CountBack(ctx, u.load)
}
