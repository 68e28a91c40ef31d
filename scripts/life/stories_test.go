package life

import (
	"testing"
	"time"
)

// TestAClusterReturnsAfterItsCertificatesHaveExpired turns all nodes off for longer than a
// certificate lasts. They must get new ones by themselves, and still have their samples.
func TestAClusterReturnsAfterItsCertificatesHaveExpired(t *testing.T) {
	s := stretched
	s.timing.Certificate = 0 // 30 days
	simulate(t, s, 3, func(c *cluster) {
		tenant := c.createTenant("kept", "default", 90*day)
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
