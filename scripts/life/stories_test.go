package life

import (
	"testing"
	"time"
)

// TestAClusterReturnsAfterItsCertificatesHaveExpired keeps all nodes down for longer than the
// certificate lifetime. The nodes must renew their certificates automatically and still have their
// samples.
func TestAClusterReturnsAfterItsCertificatesHaveExpired(t *testing.T) {
	s := stretched
	s.timing.Certificate = 0 // Use the default lifetime of 30 days.
	simulate(t, s, 3, func(c *cluster) {
		tenant := c.createTenant("kept", "default", "auto", 90*day)
		c.sleep(time.Hour)
		tenant.stop()
		c.kill(c.nodes...)
		c.sleep(35 * day)
		for _, n := range c.nodes {
			c.start(n)
		}
		tenant.start()
		c.finish()
		c.await("the old samples are read", time.Hour, func() error { return tenant.query(c.nodes[0], 40*day) })
	})
}

// TestToleranceReturnsAfterAWriteQuorumOfOne raises the write quorum. The older samples have all their
// replicas, but reads need each of them until copying has compared them.
func TestToleranceReturnsAfterAWriteQuorumOfOne(t *testing.T) {
	simulate(t, stretched, 3, func(c *cluster) {
		tenant := c.createTenant("kept", "default", "all", longestRetention)
		c.operate("ring", "set", "default", "--write-quorum", "one")
		c.sleep(2 * c.scrape)
		c.operate("ring", "set", "default", "--write-quorum", "majority")
		c.await("the tenant tolerates a failure", time.Hour, c.checkTolerance)
		c.stop(c.nodes[0])
		c.await("the tenant works", failoverTimeout, tenant.checkWorks)
	})
}
