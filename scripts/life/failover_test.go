package life

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestRulesSurviveFailuresWithProductionTiming kills, cuts off and drains a group's owner, and then loses the quorum in
// two ways. The audits require each failover within 45 seconds, and no excuse may be needed.
func TestRulesSurviveFailuresWithProductionTiming(t *testing.T) {
	s := production
	s.slots, s.noBucket, s.ruleInterval = stretched.slots, true, 10*time.Second
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprintf("%d nodes", size), func(t *testing.T) {
			simulate(t, s, size, func(c *cluster) {
				kept := c.createTenant("kept", "default", "all", day)
				c.failOwners(kept)
				require.GreaterOrEqual(c.t, c.countRules().deadlines, 3) // A slow query can postpone an audit.
				c.killMajority(kept)
				if size == 3 { // This takes most of the CPU time.
					c.cutAllLinks()
				}
				n := c.countRules()
				require.Zero(c.t, n.missing+n.restarts+n.resolutions, "%v", n)
				require.GreaterOrEqual(c.t, n.found, n.due-1)
			})
		})
	}
}

// settledOwner waits until returned nodes evaluate rules again, and returns the owner of the tenant's group.
func (c *cluster) settledOwner(t *tenant) *node {
	c.sleep(80 * time.Second)
	c.await("the cluster is healthy", 10*time.Minute, c.checkHealthy)
	c.endOutages()
	run := c.nodes[0].run
	owner := run.Ruler.Definitions(run.Cluster.State(), t.name)[0].Owner
	return c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return n.cfg.Name == owner })]
}

// leadingOwner also makes the owner the leader, because a failover then takes longest. A non-voter cannot lead.
func (c *cluster) leadingOwner(t *tenant) *node {
	n := c.settledOwner(t)
	_, err := c.try(n, "cluster", "transfer-leader", n.cfg.Name)
	c.note("the leadership is transferred to %s: error %v", n, err)
	c.sleep(5 * time.Second)
	return n
}

// isolate cuts or restores all links of the nodes.
func (c *cluster) isolate(cut bool, nodes ...*node) {
	c.note("%v are cut off: %v", nodes, cut)
	c.setFault(faultCutOff, cut, nodes...)
	for _, a := range nodes {
		for _, b := range c.except(a) {
			c.Cut(a.cfg.Advertise, b.cfg.Advertise, cut)
			c.Cut(b.cfg.Advertise, a.cfg.Advertise, cut)
		}
	}
}

func (c *cluster) failOwners(t *tenant) {
	n := c.leadingOwner(t)
	c.note("%s is killed", n)
	c.kill(n)
	c.sleep(time.Minute)
	c.start(n)

	n = c.leadingOwner(t)
	c.isolate(true, n)
	c.sleep(time.Minute)
	c.isolate(false, n)

	n = c.leadingOwner(t)
	c.setFault(faultDrained, true, n)
	c.operate("cluster", "drain", n.cfg.Name)
	c.stop(n)
	c.sleep(time.Minute)
	c.start(n)
	c.setFault(faultDrained, false, n)
	c.sleep(ruleFailover + time.Second)
}

// killMajority kills all nodes but one, including the owner, for less than an alert's validity.
func (c *cluster) killMajority(t *tenant) {
	survivor := c.except(c.settledOwner(t))[0]
	victims := c.except(survivor)
	c.note("%v are killed", victims)
	c.kill(victims...)
	c.sleep(30 * time.Second)
	for _, n := range victims {
		c.start(n)
	}
	c.sleep(2 * time.Minute) // an election, and the wait for backlogs
}

// cutAllLinks outlasts an alert's validity, so that the owner must resend the alert without evaluations.
func (c *cluster) cutAllLinks() {
	c.isolate(true, c.nodes...)
	c.sleep(250 * time.Second)
	c.isolate(false, c.nodes...)
	c.sleep(ruleFailover + maxBacklogWait + c.ruleInterval)
}
