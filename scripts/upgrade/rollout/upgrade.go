// Package rollout upgrades a cluster node by node from the last release to the current build, while
// samples are written, and checks that nothing that users rely on has changed.
//
//	release.go     builds the last release from the Git history
//	inventory.go   creates objects and samples of every kind, and records how commands show them
//	documented.go  runs commands from the release's documentation
//	answers.go     runs commands and compares their output
//	upgrade.go     upgrades the cluster and checks it
//	archive.go     saves a release's data directory for the tests of later releases
//	clusters.go    saves a release's killed cluster with its bucket
package rollout

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// Upgrade configures a rolling upgrade test.
type Upgrade struct {
	Release Release // release to upgrade from
	// AwaitVersion makes the test wait until the cluster version is raised, which happens a minute
	// after the last node is upgraded.
	AwaitVersion bool
}

// upgrade is an upgrade in progress.
type upgrade struct {
	*testbed.Run
	Upgrade
	load      *load.Load
	inventory *Inventory
	version   int // cluster version before the upgrade
}

// Run starts a cluster of the release, upgrades it to r.Binary, and checks it. Failed checks are
// recorded in r; an error means that the test could not be completed.
func (c Upgrade) Run(ctx context.Context, r *testbed.Run) error {
	u := &upgrade{Run: r, Upgrade: c}
	began := time.Now()
	if err := u.form(ctx); err != nil {
		return fmt.Errorf("set up a cluster of release %s: %w", c.Release.Name, err)
	}
	defer r.Stop()
	u.Say("running the documented commands before the upgrade")
	answers, err := runDocumented(ctx, cliOf(c.Release.Binary, u.Fleet.Nodes[0]), filepath.Join(r.Dir, "session"))
	if err != nil {
		return err
	}
	if err := u.compareOnOldNodes(ctx, answers); err != nil {
		return err
	}
	uploaded := u.blocksInBucket()
	if err := u.replaceAll(ctx); err != nil {
		return err
	}
	if err := u.checkCatalogue(ctx, uploaded); err != nil {
		return err
	}
	if err := u.compare(ctx, answers, u.version); err != nil {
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
	u.Summary = fmt.Sprintf("upgraded in %v: %d samples acknowledged meanwhile, cluster version %d, then %d", time.Since(began).Round(time.Second), samples, u.version, after)
	if samples == 0 {
		u.Found("nothing was written during the upgrade: nothing was tested")
	}
	return err
}

// form starts a cluster of the old release with one extra node, and removes that node
// once it holds the only replica of some samples.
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

// serverArgs returns the arguments for each node. A long quorum timeout keeps writes from failing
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
	for _, tenant := range loaded { // Create the load generator's tenants now, or its first write would change the tenant list that is compared after the upgrade.
		if _, err := first.CLI(ctx, "tenant", "create", tenant); err != nil {
			return err
		}
	}
	var err error
	if u.version, err = versionOf(ctx, u.Fleet); err != nil {
		return err
	}
	if u.inventory, err = createObjects(ctx, first, u.Dir, nodes[u.Nodes-1].Name+","+leaver.Name); err != nil {
		return err
	}
	for _, id := range writtenTenants { // each node's upgrade or removal must affect them
		if _, err := first.CLI(ctx, "tenant", "set", id, "--shards", "all"); err != nil {
			return err
		}
	}
	if err := u.Fleet.Settle(ctx); err != nil {
		return err
	}
	now := time.Now()
	if err := write(ctx, first, finished, now); err != nil {
		return err
	}
	if err := write(ctx, nodes[1], late, now.Add(-30*time.Minute)); err != nil {
		return err
	}
	u.Say("removing %s", leaver.Name)
	if _, err := first.CLI(ctx, "cluster", "remove", leaver.Name); err != nil {
		return err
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
	if err := write(ctx, nodes[1], late, now.Add(-20*time.Minute)); err != nil {
		return err
	}
	if err := write(ctx, first, uncut, end); err != nil {
		return err
	}
	return u.inventory.recordAnswers(ctx, cliOf(u.Release.Binary, first), end)
}

// loaded lists the tenants that write during the upgrade.
var loaded = []string{"load-a", "load-b"}

// replaceAll upgrades the nodes one at a time, starting with the leader, while the other nodes
// receive writes.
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
			return fmt.Errorf("upgrade %s: %w", n.Name, err)
		}
		u.Say("upgraded %s (%d of %d)", n.Name, i+1, u.Nodes)
		if i == 0 {
			if err := u.rollBack(ctx, n); err != nil {
				return fmt.Errorf("roll %s back: %w", n.Name, err)
			}
		}
	}
	stop()
	u.note("nobody")
	return u.CountBack(ctx, u.load)
}

func (u *upgrade) replace(ctx context.Context, n *fleet.Node) error {
	u.load.SetTargets(load.TargetsOf(u.Fleet.Others(n)))
	if n == u.Fleet.Nodes[0] { // Drain only the first node. The last node holds the only replica of some samples, and must not be drained.
		if err := drain(ctx, n); err != nil {
			return err
		}
	}
	n.Stop()
	return u.start(ctx, n, u.Binary)
}

// rollBack kills an upgraded node, runs the release on it, and upgrades it again.
func (u *upgrade) rollBack(ctx context.Context, n *fleet.Node) error {
	u.load.SetTargets(load.TargetsOf(u.Fleet.Others(n)))
	n.Kill()
	if err := u.start(ctx, n, u.Release.Binary); err != nil {
		return err
	}
	u.Say("rolled %s back", n.Name)
	for _, finding := range cliOf(u.Binary, n).Changed(ctx, u.inventory.Answers) {
		u.Found("after the rollback of %s: %s", n.Name, finding)
	}
	return u.replace(ctx, n)
}

// start starts a stopped node with a binary, and sends it writes once it is ready.
func (u *upgrade) start(ctx context.Context, n *fleet.Node, binary string) error {
	n.SetBinary(binary)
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

// reconnectTime is how long a node runs before the next node is stopped. Its peers try to reconnect
// only every 250 ms, and treat it as down until then (see docs/limits.md).
const reconnectTime = 2 * time.Second

// drain drains a node as documented. It retries, because other nodes may not have sent a heartbeat
// yet.
func drain(ctx context.Context, n *fleet.Node) error {
	return fleet.AwaitWithin(ctx, retryTimeout, time.Second, func(ctx context.Context) error {
		_, err := n.CLI(ctx, "cluster", "drain", n.Name, "--reason", "upgrade")
		return err
	})
}

// note records a test failure for each write refused by a node other than the one being
// upgraded.
func (u *upgrade) note(away string) {
	for _, r := range u.load.Take().Refused() {
		if r.Target != away {
			u.Found("%s refused a write while %s was down: %d %s", r.Target, away, r.Status, r.Says)
		}
	}
}

// agree checks that the nodes agree on the cluster state, by running `cluster verify` on
// every node.
func (u *upgrade) agree(ctx context.Context) {
	for _, n := range u.Fleet.Nodes {
		if err := fleet.AwaitWithin(ctx, retryTimeout, 200*time.Millisecond, n.Verify); err != nil {
			u.Found("%v", err)
		}
	}
	// A node whose control state has diverged moves it aside and fetches a new one. The node
	// recovers, but the divergence is still a test failure.
	diverged, _ := filepath.Glob(filepath.Join(u.Dir, "n*", "raft", "diverged*"))
	for _, at := range diverged {
		u.Found("a node's control state diverged: %s", at)
	}
}

// unchanged checks that every node still returns the tenants, settings and samples that
// were recorded before the upgrade.
func (u *upgrade) unchanged(ctx context.Context, when string) {
	for _, n := range u.Fleet.Nodes {
		for _, finding := range cliOf(u.Binary, n).Changed(ctx, u.inventory.Answers) {
			u.Found("%s, on %s: %s", when, n.Name, finding)
		}
	}
}

// compareOnOldNodes checks that the new CLI gets the same results from the release's nodes as the release's CLI.
func (u *upgrade) compareOnOldNodes(ctx context.Context, before []Answer) error {
	cli := cliOf(u.Binary, u.Fleet.Nodes[0])
	if err := awaitStatusFields(ctx, cli, before); err != nil {
		return err
	}
	u.Say("running the documented commands with the new binary before the upgrade")
	now, err := runDocumented(ctx, cli, filepath.Join(u.Dir, "session"))
	if err != nil {
		return err
	}
	for _, finding := range compareAnswers(before, now) {
		u.Found("with the new binary on nodes of %s: %s", u.Release.Name, finding)
	}
	return nil
}

// compare checks that the tenants, settings and samples are the same as before the upgrade. It also
// checks that the documented commands behave as before when both the new and the old CLI run
// against an upgraded node.
func (u *upgrade) compare(ctx context.Context, before []Answer, version int) error {
	u.unchanged(ctx, "upgraded")
	if err := awaitStatusFields(ctx, cliOf(u.Binary, u.Fleet.Nodes[0]), before); err != nil {
		return err
	}
	for name, binary := range map[string]string{"the new binary": u.Binary, u.Release.Name + "'s binary": u.Release.Binary} {
		u.Say("running the documented commands with %s", name)
		now, err := runDocumented(ctx, cliOf(binary, u.Fleet.Nodes[0]), filepath.Join(u.Dir, "session"))
		if err != nil {
			return err
		}
		// The old CLI can read only snapshots of its own cluster version.
		if speaks, err := versionOf(ctx, u.Fleet); err != nil || binary == u.Release.Binary && speaks != version {
			u.Say("comparison skipped: the cluster version is already %d", speaks)
			continue
		}
		for _, finding := range compareAnswers(before, now) {
			u.Found("with %s: %s", name, finding)
		}
	}
	return nil
}

// versionOf returns the cluster version.
func versionOf(ctx context.Context, f *fleet.Fleet) (version int, err error) {
	err = f.Nodes[0].Metrics(ctx, func(name string, value float64) {
		if name == "muster_cluster_version" {
			version = int(value)
		}
	})
	return version, err
}

// awaitNewVersion waits until the upgraded cluster has reached the newest cluster version, and repeats all checks.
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
	u.Say("the cluster version is %d, waiting for %d", now, newest)
	waiting, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for now != newest {
		if err := fleet.Rest(waiting, time.Second); err != nil {
			return now, fmt.Errorf("the cluster version is still %d, want %d: %w", now, newest, err)
		}
		if now, err = versionOf(waiting, u.Fleet); err != nil {
			return now, err
		}
	}
	u.unchanged(ctx, fmt.Sprintf("at cluster version %d", newest))
	u.agree(ctx)
	return now, u.CountBack(ctx, u.load)
}
