package e2e

import (
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// patientFresh is Timing.Fresh on the real clock, so that a busy machine makes no node count as failed. The cluster
// then notices a stopped node after 50 s, which is within testkit.Patience.
const patientFresh = 15 * time.Second

// detectFailures gives a node on the real clock production's liveness timeouts.
func detectFailures(c *server.Config) { c.Timing.Fresh = timing.DefaultFresh }

// awaitHealthy repeats `cluster status` on node i until the cluster is healthy, and returns the output.
func (b *bed) awaitHealthy(i int, flags ...string) (status string) {
	b.t.Helper()
	testkit.Eventually(b.t, "the cluster is healthy", func() error {
		out, msg, code := b.try(i, append([]string{"cluster", "status"}, flags...)...)
		if code != exitOK {
			return fmt.Errorf("exit %d: %s%s", code, msg, out)
		}
		status = out
		return nil
	})
	return status
}
