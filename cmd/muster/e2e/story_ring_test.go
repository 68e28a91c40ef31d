package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func hardRingKeepsItsTenantsOnItsNodes(t *testing.T, b *bed) {
	now := time.Now().UnixMilli()
	b.write(0, "tenant-a", batch("before", 50, now)...) // the tenant is still in the default ring
	b.cli(1, "ring", "create", "hard", "--tenants", "tenant-a,team-*", "--nodes", "n1,n2", "--replication-factor", "2")
	b.settle()
	for i := range b.nodes {
		b.write(i, "tenant-a", batch(fmt.Sprintf("after%d", i), 50, now)...)
		b.write(i, "team-x", batch(fmt.Sprintf("after%d", i), 50, now)...)
		b.write(i, "other", batch(fmt.Sprintf("after%d", i), 50, now)...)
	}
	n := 50 * len(b.nodes)
	b.assertPlacement("team-x", n)
	b.assertPlacement("other", n)
	for i := 2; i < len(b.nodes); i++ {
		for ls := range b.held(i, "tenant-a") {
			require.Contains(t, ls, `"before"`, "n%d is not in the ring of tenant-a", i+1)
		}
	}
	// Every node still returns the samples that were written before the tenant moved.
	for i := range b.nodes {
		require.Equal(t, map[string]float64{"{}": float64(n + 50)}, b.query(i, "-t", "tenant-a", `count({job="test"})`))
	}
}

func TestStoppedNodeIsRemovedByForce(t *testing.T) {
	t.Parallel() // the test mostly waits for timeouts
	onCluster(t, stoppedNodeIsRemovedByForce)
}

func stoppedNodeIsRemovedByForce(t *testing.T, b *bed) {
	last := len(b.nodes) - 1
	name := fmt.Sprintf("n%d", last+1)
	now := time.Now().UnixMilli()
	b.write(last, "a", batch("m", 300, now)...)
	_, msg, code := b.try(0, "cluster", "remove", name, "--force")
	require.NotZero(t, code, "a node that answers is not removed by force")
	require.Contains(t, msg, "is running")
	b.stop(last)
	testkit.Eventually(b.t, name+" is removed", func() error {
		_, msg, code := b.try(0, "cluster", "remove", name, "--force")
		if code != 0 {
			return fmt.Errorf("exit %d: %s", code, msg)
		}
		return nil
	})
	b.settle()
	b.write(0, "a", batch("m", 300, now+1)...)
	for i := range last {
		require.Equal(t, map[string]float64{"{}": 300}, b.query(i, "-t", "a", "count(m)"))
	}
	require.NotContains(t, b.cli(1, "cluster", "status"), name+" ")
	// The removed node restarts, learns of its removal, and reports it in every response.
	b.start(last)
	b.awaitRemovalNoticed(t, last, name+" was removed from cluster test by force at revision")
	require.NotContains(t, b.cli(0, "tenant", "list"), "by-who-is-out")
	b.stop(last)
}
