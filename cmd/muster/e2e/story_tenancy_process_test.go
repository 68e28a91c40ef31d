//go:build integration

package e2e

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// TestATenantMovesWhileItsLeaderDiesAndACoordinatorIsFrozen runs real processes. The leader is
// killed while a tenant moves to another ring. Another node is suspended while the tenant moves
// back, and then keeps writing to the ring that the tenant has just left. Running nodes refuse no
// write, and every node returns all acknowledged samples.
func TestATenantMovesWhileItsLeaderDiesAndACoordinatorIsFrozen(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 5)
	cli := func(n *fleet.Node, args ...string) {
		t.Helper()
		_, err := n.CLI(t.Context(), args...)
		require.NoError(t, err)
	}
	cli(f.Nodes[0], "ring", "create", "a", "--tenants", "load,a-*", "--nodes", "n1,n2,n3", "--slots", "64")
	cli(f.Nodes[0], "ring", "create", "b", "--tenants", "b-*", "--nodes", "n3,n4,n5", "--slots", "64")

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	start := time.Now().Add(-time.Hour).UnixMilli()
	senders, done := sendThroughEach(ctx, f, start)
	moreRounds(t, senders, 5)

	leader := slices.IndexFunc(f.Nodes, func(n *fleet.Node) bool { return n.Name == leaderOf(t, f.Nodes[0]) })
	asked, others := f.Nodes[(leader+1)%5], slices.Delete(slices.Clone(senders), leader, leader+1)
	moved := make(chan error, 1)
	go func() { // the command retries until it learns whether the tenant was moved
		_, err := asked.CLI(ctx, "tenant", "set", "load", "--ring", "b")
		moved <- err
	}()
	f.Nodes[leader].Kill()
	require.NoError(t, <-moved)
	moreRounds(t, others, 10)
	require.Equal(t, "b", ringOfTenant(t, asked, "load"))
	require.NoError(t, f.Nodes[leader].Start(ctx))
	require.NoError(t, f.Settle(ctx))
	moreRounds(t, senders, 5)
	senders[leader].forgive() // ignore writes that were refused before the node was ready again

	// Suspend a node other than the leader, so that the change can be committed.
	leader = slices.IndexFunc(f.Nodes, func(n *fleet.Node) bool { return n.Name == leaderOf(t, f.Nodes[0]) })
	frozen := (leader + 2) % 5
	asked, others = f.Nodes[leader], slices.Delete(slices.Clone(senders), frozen, frozen+1)
	f.Nodes[frozen].Freeze()
	cli(asked, "tenant", "set", "load", "--ring", "a")
	moreRounds(t, others, 5)
	f.Nodes[frozen].Thaw()
	moreRounds(t, senders, 5)
	stop()
	done()
	for i, s := range senders {
		require.Empty(t, s.refused, "n%d refuses nothing while it lives", i+1)
	}
	require.NoError(t, f.Settle(t.Context()))
	for _, n := range f.Nodes {
		require.Equal(t, "a", ringOfTenant(t, n, "load"))
		for _, s := range senders {
			require.Equal(t, s.rounds()*senderSeries, countOf(t, n, s.name, start, s.rounds()), "acknowledged samples of %s on %s", s.name, n.Name)
		}
	}
}

// forgive clears the refused writes that the sender has recorded so far.
func (s *sender) forgive() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refused = nil
}

func leaderOf(t *testing.T, n *fleet.Node) string {
	t.Helper()
	var st clusterstatus.Status
	out, err := n.CLI(t.Context(), "cluster", "status", "-o", "json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(out, &st))
	return st.Leader
}

func ringOfTenant(t *testing.T, n *fleet.Node, tenant string) string {
	t.Helper()
	var a struct{ Ring string }
	out, err := n.CLI(t.Context(), "tenant", "ring", tenant, "-o", "json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(out, &a))
	return a.Ring
}
