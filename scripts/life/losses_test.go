package life

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
)

// loseDisk replaces the disk of a node as soon as the status is HEALTHY.
func (x *chaos) loseDisk() {
	x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
	x.deleteOrUndo()
	accepted := x.expectLoss(damage{disks: 1})
	defer accepted()
	x.replaceDisk(pick(x, x.nodes))
	x.deleteOrUndo()
	if x.oneIn(2) {
		x.reshard()
	}
	switch x.random.IntN(3) {
	case 0:
		x.sleep(x.upTo(5 * time.Minute))
		x.crash(pick(x, x.nodes))
	case 1: // Start removing a node before the copying has finished.
		if len(x.nodes) < 5 {
			x.join()
		}
		n := pick(x, x.nodes)
		x.await("the removal has started", time.Hour, func() error {
			_, err := x.try(x.nodes[0], "cluster", "remove", n.cfg.Name, "--timeout", "1s") // Do not wait for the removal to finish.
			if m := x.nodes[0].run.Cluster.State().Member(n.cfg.Name); m == nil || m.GetDeparture() != nil {
				return nil
			}
			return err
		})
		x.acceptLosses(damage{disks: 1}, func() error {
			if x.nodes[0].run.Cluster.State().Member(n.cfg.Name) != nil && x.nodes[1].run.Cluster.State().Member(n.cfg.Name) != nil {
				return fmt.Errorf("%s is still a member", n)
			}
			return nil
		})
		x.discard(n)
	}
	x.acceptLosses(damage{disks: 1}, x.checkHealthy)
}

// replaceDisk rejoins a node with an empty data directory, and returns the join command's output.
// It first creates the given subdirectories in the new data directory.
func (c *cluster) replaceDisk(n *node, dirs ...string) string {
	c.note("%s loses its disk", n)
	c.kill(n)
	require.NoError(c.t, os.RemoveAll(n.cfg.DataDir))
	through := c.running()[0]
	token := c.joinToken(through)
	c.start(n)
	for _, name := range dirs {
		require.NoError(c.t, os.Mkdir(filepath.Join(n.cfg.DataDir, name), 0o700))
	}
	return c.enter(n, through, token, "--replace")
}

// lossReach is how far a loss may extend beyond the failure: the future window, and an allowance for
// clock skew.
const lossReach = 15 * time.Minute

// damage describes a failure, and so the losses that the cluster may report.
type damage struct {
	disks int // number of lost data directories
	// recovered is true if the control state was recovered. The cluster then cannot know which samples
	// the lost disks had, and may name any tenant.
	recovered bool
	forgotten *tenant // a tenant that is newer than the recovered control state
}

// acceptLosses runs `cluster accept-loss` repeatedly until the done callback returns nil. A loss may
// name only the tenants and times that the damage can have affected.
func (c *cluster) acceptLosses(d damage, done func() error) {
	c.accepting.Store(true)
	named := map[*tenant]bool{}
	c.await("the losses are accepted", recoveryTimeout, func() error {
		out, err := c.try(c.nodes[0], "cluster", "accept-loss", "-o", "json")
		if err != nil { // The first node may have been removed.
			out, err = c.try(c.nodes[1], "cluster", "accept-loss", "-o", "json")
		}
		if err != nil {
			return err
		}
		var answer admin.AcceptedLosses
		require.NoError(c.t, json.Unmarshal([]byte(out), &answer))
		for _, loss := range answer.Losses {
			c.note("accepted: %s", loss.Text)
			// A loss has no end time while its epoch is open.
			if until, err := time.Parse(time.RFC3339, loss.Until); err == nil && time.Until(until) > lossReach {
				c.fail("no lost sample can be as new as the end of this loss: %s", loss.Text)
			}
			for _, t := range c.tenants {
				if slices.Contains(loss.Tenants, t.name) {
					named[t] = true
					t.forgive(d)
				}
			}
		}
		return done()
	})
	for t := range named {
		t.change(func() { t.lostUntil = time.Now().Add(lossReach) })
	}
	c.accepting.Store(false)
	c.sleep(lossReach + c.scrape)
}

// forgive marks the samples as at risk whose write quorum the damage can have destroyed. It fails the
// test if the cluster has no reason to report a loss for the tenant.
func (t *tenant) forgive(d damage) {
	all := d.disks > 1 || t == d.forgotten
	if !all && (d.disks == 0 || !d.recovered && t.hasThreeReplicas()) {
		t.cluster.fail("tenant %s is named in a loss, which %d lost disks cannot explain", t.name, d.disks)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lostUntil = time.Now().Add(lossReach)
	for i, s := range t.ledger[:t.next] {
		t.ledger[i].atRisk = s.atRisk || all || s.copies < 3
	}
}

// deleteFiles deletes a tenant's WAL, WBL, block or entire directory on a stopped node, or corrupts
// a block's index.
func (x *chaos) deleteFiles() {
	x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
	n := pick(x, x.nodes)
	x.stop(n)
	pattern := pick(x, []string{"long.*", "long.*/wal", "long.*/wbl", "long.*/archive/*", "long.*/archive/*/index"})
	paths, err := filepath.Glob(filepath.Join(n.cfg.DataDir, "tenants", pattern))
	require.NoError(x.t, err)
	if len(paths) > 0 {
		path := pick(x, paths)
		if filepath.Base(path) == "index" && x.oneIn(2) {
			x.note("%s is damaged", path)
			require.NoError(x.t, os.Truncate(path, 100))
		} else {
			x.note("%s is deleted", path)
			require.NoError(x.t, os.RemoveAll(path))
		}
	}
	x.startDamaged(n)
}

// startDamaged starts a node that has lost files of the first tenant, and removes the blocks that it quarantines.
func (x *chaos) startDamaged(n *node) {
	x.start(n)
	x.await("a read finds the damage", time.Hour, func() error { return x.tenants[0].collectNode(n, found{}) })
	x.sleep(10 * time.Minute) // Wait for the node to report its missing samples to the leader in a heartbeat.
	damaged, err := filepath.Glob(filepath.Join(n.cfg.DataDir, "tenants", "*", "archive", "*.damaged"))
	require.NoError(x.t, err)
	for _, path := range damaged { // Clear the alert by deleting the damaged blocks, as an operator would.
		require.NoError(x.t, os.RemoveAll(path))
	}
}

// TestAllDisksAreReplacedInTurn replaces each node's disk as soon as the status is HEALTHY again.
// Tenants with three replicas must lose nothing, regardless of what happens to the two-replica ring
// and to a temporarily deleted tenant.
func TestAllDisksAreReplacedInTurn(t *testing.T) {
	simulate(t, stretched, 3, func(c *cluster) {
		c.startTenants()
		paired, x := c.tenants[2], &chaos{cluster: c}
		c.sleep(3 * time.Hour)
		deleted := x.delete()
		for i, n := range c.nodes {
			require.Contains(t, c.replaceDisk(n), "the samples of tenant paired from ")
			require.ErrorContains(t, c.checkHealthy(), "muster cluster accept-loss")
			require.ErrorContains(t, paired.query(n, time.Hour), "503")
			c.must(n, "cluster", "accept-loss")
			if i == 0 {
				c.await("the copying has ended", time.Hour, c.checkHealthy)
				c.operate("tenant", "undelete", deleted.name)
				c.locked(func() { c.tenants = append(c.tenants, deleted) })
				deleted.start()
				c.sleep(5 * time.Minute)
			}
			c.await("the cluster is healthy", time.Hour, c.checkHealthy)
			require.Regexp(t, `: 200 .*an operator has accepted their loss`, fmt.Sprint(paired.query(n, time.Second)))
			for _, tn := range c.tenants {
				if tn != paired {
					require.NoError(t, tn.query(n, day))
				}
			}
		}
		paired.forgive(damage{disks: 1})
		c.sleep(lossReach + c.scrape)
		c.finish()
	})
}

// TestADrainIsRefusedWhileARepairNeedsTheNode stalls the copying of a replaced disk by preventing
// it from saving its progress. The cluster status must report the repair, and the nodes that the
// samples are copied from cannot be drained.
func TestADrainIsRefusedWhileARepairNeedsTheNode(t *testing.T) {
	simulate(t, stretched, 4, func(c *cluster) {
		c.operate("ring", "set", "default", "--nodes", "n1,n2,n3")
		kept := c.createTenant("kept", "default", "all", longestRetention)
		c.sleep(time.Hour)
		c.replaceDisk(c.nodes[0], "backfill.json")
		c.sleep(time.Hour)
		require.ErrorContains(t, c.checkHealthy(), "are under-replicated until the repair finishes (missing: the lost data directory of n1")
		_, err := c.try(c.nodes[1], "cluster", "drain", "n2")
		require.ErrorContains(t, err, "n2 may have the only copy of some samples: the samples of tenant kept")
		require.NoError(t, os.Remove(filepath.Join(c.nodes[0].cfg.DataDir, "backfill.json")))
		c.operate("cluster", "drain", "n2", "--timeout", "1h") // The command is retried until the repair has finished and the drain is allowed.
		c.stop(c.nodes[1])
		require.NoError(t, kept.query(c.nodes[0], day))
	})
}
