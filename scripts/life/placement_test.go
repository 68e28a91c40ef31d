package life

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
)

// failoverTimeout is how long a tolerated failure may interrupt a tenant. It allows for elections.
const failoverTimeout = 20 * time.Minute

func (c *cluster) rebalance() {
	c.operate("ring", "rebalance", "default")
	c.operate("ring", "rebalance", "pair")
}

// failZone spreads the nodes over three new zones of equal weight, so that older samples may depend on
// one zone. It kills the largest zone as soon as the status has no warning about zones. Tenants with
// three replicas must keep working.
func (x *chaos) failZone() {
	x.recover()
	var zones [3][]*node
	for i, n := range x.some(len(x.nodes)) {
		zones[i%3] = append(zones[i%3], n)
	}
	for i, zone := range zones {
		for _, n := range zone {
			x.operate("cluster", "set", n.cfg.Name, "--zone", "z"+strconv.Itoa(i), "--weight", strconv.Itoa(150/len(zone)))
		}
	}
	x.rebalance()
	x.await("the status has no warning about zones", recoveryTimeout, func() error {
		var status clusterstatus.Status
		if err := errors.Join(x.checkHealthy(), x.show(&status, "cluster", "status")); err != nil {
			return err
		}
		if warnings := strings.Join(status.Warnings, "; "); strings.Contains(warnings, "zone") {
			return errors.New(warnings)
		}
		return nil
	})
	x.note("the zone of %v fails", zones[0])
	x.kill(zones[0]...)
	for _, t := range x.tenants {
		if t.hasThreeReplicas() {
			x.await("tenant "+t.name+" works without the zone", failoverTimeout, t.checkWorks)
		}
	}
	x.outage("the zone stays down", true)
	for _, n := range zones[0] {
		x.start(n)
	}
}

// changeFactor raises or lowers a ring's replication factor by one, and later restores it.
func (x *chaos) changeFactor() {
	x.recover()
	ring := pick(x, []string{"default", "pair"})
	usual := x.factors[ring]
	other := usual - 1
	if int(usual) < len(x.nodes) && x.oneIn(2) {
		other = usual + 1
	}
	for _, factor := range []int8{other, usual} {
		x.setFactor(ring, factor)
		if x.oneIn(2) {
			x.sleep(x.upTo(5 * time.Minute))
			x.crash(pick(x, x.nodes))
		}
		x.sleep(2*x.scrape + x.upTo(x.longest/8))
		x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
		x.expectCopies(ring)
		x.recover()
	}
}

// setFactor changes a ring's replication factor. After raising it, call expectCopies.
func (c *cluster) setFactor(ring string, factor int8, flags ...string) {
	lower := factor < c.factors[ring]
	c.factors[ring] = factor
	if lower {
		c.expectCopies(ring)
	}
	c.operate(append([]string{"ring", "set", ring, "--replication-factor", strconv.Itoa(int(factor))}, flags...)...)
}

// expectCopies requires a ring's current replication factor for all of its tenants' samples, however
// old. For a tenant that has moved, the lower factor of the two rings applies.
func (c *cluster) expectCopies(ring string) {
	for _, t := range c.tenants {
		t.change(func() {
			switch {
			case t.moved:
				t.copies = min(c.factors["default"], c.factors["pair"])
			case t.ring == ring:
				t.copies = c.factors[ring]
			default:
				return
			}
			for i := range t.ledger {
				t.ledger[i].copies = t.copies
			}
		})
	}
}

// outlastRetention lets the bucket fail for longer than the retention of a tenant with one replica, and
// then raises the replication factor. The expired samples must be copied, and uploaded in the end.
func (x *chaos) outlastRetention() {
	x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
	nodes := x.some(3)
	x.operate("ring", "create", "single", "--tenants", "single_*", "--nodes", nodes[0].cfg.Name, "--replication-factor", "1", "--slots", x.slots)
	x.factors["single"] = 1
	t := x.createTemporary(&tenant{ring: "single", shards: "all", retention: time.Hour, fixed: steadySeries})
	x.note("the bucket fails")
	repair := x.breakBucket()
	x.sleep(max(x.span(), 2*blockDuration))

	raise := func() { x.setFactor("single", 3, "--nodes", fmt.Sprintf("%s,%s,%s", nodes[0], nodes[1], nodes[2])) }
	if x.oneIn(3) {
		raise()
	} else {
		x.interruptCopying(nodes[0], raise)
	}
	want := expectation{to: math.MaxInt64, ackedBefore: time.Now().UnixMilli(), replicated: true}
	x.expectCopies("single")
	x.await("the samples that wait for the bucket have all replicas", recoveryTimeout, func() error {
		samples := found{}
		for _, n := range nodes {
			if err := t.collectNode(n, samples); err != nil {
				return err
			}
		}
		_, err := t.compare(samples, want)
		return err
	})
	x.note("the bucket returns")
	repair()
	want = expectation{to: t.created.Add(x.scrape).Truncate(blockDuration).Add(blockDuration).UnixMilli() - 1, ackedBefore: want.ackedBefore}
	x.await("the oldest samples are in the bucket", blockTimeout, func() error {
		samples := found{}
		blocks, err := x.blocksByTenant()
		for _, dir := range blocks[t.name] {
			err = errors.Join(err, t.collectBlock(dir, samples))
		}
		_, missing := t.compare(samples, want)
		return errors.Join(err, missing)
	})
	x.purge(t)
	x.operate("ring", "delete", "single")
}

// interruptCopying kills all nodes during the copying that begin causes, and starts the source last.
// A directory in place of the progress file keeps the copying from finishing earlier.
func (x *chaos) interruptCopying(source *node, begin func()) {
	blocker := func(n *node) string { return filepath.Join(n.cfg.DataDir, "backfill.json.tmp") }
	for _, n := range x.except(source) {
		x.await("the copying is stalled", time.Hour, func() error { return os.Mkdir(blocker(n), 0o700) })
	}
	begin()
	x.sleep(5*time.Minute + x.upTo(10*time.Minute))
	x.note("all nodes are killed, and %s returns last", source)
	x.kill(x.nodes...)
	for _, n := range x.except(source) {
		require.NoError(x.t, os.Remove(blocker(n)))
		x.start(n)
	}
	x.sleep(failoverTimeout)
	x.start(source)
}

// reshardInOutage stops nodes that a tenant with one shard does not use, and then gives the tenant all
// slots. The tenant must keep working, and get the slots when the nodes return.
func (x *chaos) reshardInOutage() {
	x.settle()
	var status clusterstatus.Status
	x.await("the status is shown", time.Hour, func() error { return x.show(&status, "cluster", "status") })
	ring, count := "pair", 1 // With two replicas, one stopped node makes queries fail.
	if len(x.nodes) == 5 {
		ring, count = "default", 2
	}
	t := x.createTemporary(&tenant{ring: ring, shards: "1", fixed: steadySeries})
	own, spareVoters := t.placement().Nodes, status.Raft.Voters/2
	var down []*node
	for _, n := range x.some(len(x.nodes)) {
		votes := slices.ContainsFunc(status.Nodes, func(s clusterstatus.NodeStatus) bool { return s.Name == n.cfg.Name && s.Role != "non-voter" })
		if len(down) == count || slices.Contains(own, n.cfg.Name) || votes && spareVoters == 0 {
			continue
		}
		down = append(down, n)
		if votes {
			spareVoters--
		}
	}
	x.note("%v are stopped", down)
	for _, n := range down {
		x.stop(n)
	}
	x.sleep(10 * time.Minute)
	works := t.checkWorks() == nil // Queries may also need the former replicas of the tenant's slot.
	x.setShards(t, "all")
	x.sleep(x.scrape)
	if works {
		x.await("the tenant works after the change of its shards", x.scrape, t.checkWorks)
	}
	for _, n := range down {
		x.start(n)
	}
	x.await("the tenant uses all slots", recoveryTimeout, func() error {
		if p := t.placement(); p.Shards != p.Slots {
			return fmt.Errorf("its placement is %+v", p)
		}
		return nil
	})
	x.recover()
	x.purge(t)
}

// settle waits until the cluster is healthy, and nodes that have just returned have regained their slots.
func (c *cluster) settle() {
	c.await("the cluster is healthy", recoveryTimeout, c.checkHealthy)
	c.sleep(15 * time.Minute)
	c.await("the cluster is healthy", recoveryTimeout, c.checkHealthy)
}
