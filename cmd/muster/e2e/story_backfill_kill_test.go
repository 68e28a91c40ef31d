//go:build integration

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestALeaverThatIsKilledAgainAndAgain removes a node that has the only replica of many tenants'
// samples. During the removal, that node, the node that receives its samples by copying, and the
// leader are killed with SIGKILL. Every remaining node must then return every acknowledged sample.
func TestALeaverThatIsKilledAgainAndAgain(t *testing.T) {
	t.Parallel()
	const tenants = 20
	f := newFleet(t, 4)
	first, target, last := f.Nodes[0], f.Nodes[2], f.Nodes[3]
	_, err := first.CLI(t.Context(), "ring", "create", "single", "--tenants", "t-*", "--nodes", "n3,n4", "--replication-factor", "1", "--slots", "64")
	require.NoError(t, err)
	require.NoError(t, f.Settle(t.Context()))
	now := time.Now().UnixMilli()
	for i := range tenants {
		for _, at := range []int64{now, now - 30*60_000, now + 60_000} { // the second timestamp is out of order
			send(t, first, fmt.Sprintf("t-%d", i), snappy.Encode(nil, body(batch("m", 50, at)...)))
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*testkit.Patience)
	defer cancel()
	_, err = first.Admin(ctx, http.MethodDelete, "/api/v1/cluster/members/n4", nil, nil)
	require.NoError(t, err)
	isOut := func() bool {
		st, err := first.Status(ctx)
		return err == nil && len(st.Nodes) == 3
	}
	killed := 0
	for _, moment := range []struct {
		what       string
		on, victim *fleet.Node // the node whose blocks are counted, and the node to kill; nil kills the leader
		blocks     int
	}{
		{"the leaving node, while it cuts its heads", last, last, 3},
		{"the leader, before it assigns targets", last, nil, 2 * tenants},
		{"the leaving node, while it is a source", target, last, 2},
		{"the target", target, target, tenants / 2},
		{"the leader, during the copying", target, nil, tenants},
	} {
		if !awaitBlocks(t, moment.on, moment.blocks, isOut) {
			t.Logf("the removal ended before the kill of %s", moment.what)
			break
		}
		victim := moment.victim
		testkit.Until(t, "there is a leader", func() bool {
			if victim == nil {
				victim = f.Leader(ctx)
			}
			return victim != nil
		})
		victim.Kill()
		killed++
		require.NoError(t, victim.Start(ctx))
	}
	testkit.Until(t, "n4 is removed", isOut)
	require.NotZero(t, killed)
	last.Kill()
	requireAllSamples(t, f.Nodes[:3], tenants, now)
}

// awaitBlocks waits until a node has n blocks. It gives up and returns false if the tooLate
// callback returns true first.
func awaitBlocks(t *testing.T, on *fleet.Node, n int, tooLate func() bool) bool {
	t.Helper()
	deadline := time.Now().Add(testkit.Patience)
	for look := 0; time.Now().Before(deadline); look++ {
		const block = "[0-9A-Z]*/meta.json"
		if len(matches(t, filepath.Join(on.Dir, "tenants/*", block)))+len(matches(t, filepath.Join(on.Dir, "tenants/*/archive", block))) >= n {
			return true
		}
		if look%100 == 99 && tooLate() {
			return false
		}
		<-time.After(10 * time.Millisecond)
	}
	t.Fatalf("%s never had %d blocks", on.Name, n)
	return false
}

// send retries a write request until it is acknowledged.
func send(t *testing.T, n *fleet.Node, tenant string, raw []byte) {
	t.Helper()
	require.Eventually(t, func() bool {
		status, _ := n.Post(t.Context(), http.DefaultClient, tenant, raw, 1)
		return status/100 == 2
	}, testkit.Patience, 50*time.Millisecond)
}

// TestABackfillIsKilledAgainAndAgain wipes the disk of one of five nodes that hold samples of many
// tenants, and kills that node twice during its copying. Then another node fails permanently.
func TestABackfillIsKilledAgainAndAgain(t *testing.T) {
	t.Parallel()
	// Only the tenants with all slots are certain to have a block on the victim. The others have one shard.
	const onAllSlots, tenants = 12, 18
	f := newFleet(t, 5)
	first, victim := f.Nodes[0], f.Nodes[2]
	for i := onAllSlots; i < tenants; i++ {
		_, err := first.CLI(t.Context(), "tenant", "create", fmt.Sprintf("t-%d", i), "--shards", "auto")
		require.NoError(t, err)
	}
	now := time.Now().UnixMilli()
	for i := range tenants {
		for _, at := range []int64{now, now - 30*60_000, now - 100*60_000} {
			send(t, first, fmt.Sprintf("t-%d", i), snappy.Encode(nil, body(batch("m", 50, at)...)))
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*testkit.Patience)
	defer cancel()
	victim.Kill()
	require.NoError(t, os.RemoveAll(victim.Dir))
	require.NoError(t, victim.Start(ctx))
	token, err := first.CLI(ctx, "token", "create", "--role", "node")
	require.NoError(t, err)
	_, err = victim.CLI(ctx, "cluster", "join", "--replace", "--token", strings.TrimSpace(string(token)), first.Peer, "-o", "json")
	require.NoError(t, err)
	for _, n := range []int{1, onAllSlots / 2} {
		awaitBlocks(t, victim, n, func() bool { return false })
		victim.Kill()
		require.NoError(t, victim.Start(ctx))
	}
	require.NoError(t, f.Settle(ctx))
	f.Nodes[1].Kill()
	require.Eventually(t, func() bool {
		_, err := first.CLI(ctx, "cluster", "remove", "n2", "--force")
		return err == nil
	}, testkit.Patience, time.Second)
	left := f.Others(f.Nodes[1])
	requireAllSamples(t, left, tenants, now)
	require.NoError(t, f.Settle(ctx))
	left[3].Kill() // kill one more node, to check that the samples of the failed node were re-replicated too
	requireAllSamples(t, left[:3], tenants, now)
}

// requireAllSamples waits until each node returns a complete query result with 150 samples for each
// tenant.
func requireAllSamples(t *testing.T, nodes []*fleet.Node, tenants int, now int64) {
	t.Helper()
	for _, n := range nodes {
		testkit.Eventually(t, n.Name+" answers completely", func() error {
			out, err := n.CLI(t.Context(), "query", "--all-tenants", "-o", "json", fmt.Sprintf("count(sum(count_over_time(m[3h] @ %d)) by (tenant_id) == 150)", now/1000+120))
			if err == nil {
				require.Equal(t, fmt.Sprint(tenants), vectorOf(out)["{}"], "tenants with all samples on %s", n.Name)
			}
			return err
		})
	}
}
