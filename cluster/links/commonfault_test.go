package links

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Every node of an overloaded cluster sees the same: no leader, and peers whose pings arrive but whose responses are late.
func TestOverloadIsNotIsolation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := statetest.New(t, time.Now, nil)
		cluster.Join("n2")
		cluster.Join("n3")
		cluster.Apply(&clusterpb.PutRing{Name: "replicated", Tenants: []string{"t"}, ReplicationFactor: 3}) // the default ring's few slots stay on n1
		n := &testNode{}
		ping := func(ctx context.Context, node string, _ *clusterpb.Condition) (*clusterpb.Condition, error) {
			c := &clusterpb.Condition{Process: 2}
			n.Called(node, c)
			select {
			case <-time.After(2500 * time.Millisecond):
				return c, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		n.Monitor = New(Config{
			Name:    "n1",
			Process: 1,
			Round:   time.Second,
			State:   cluster.State,
			Applied: n.applied.Load,
			Stall:   func() time.Duration { return 0 },
			Log:     slog.New(slog.DiscardHandler),
			Ping:    ping,
		})
		go n.Run(t.Context(), n)
		for second := range 60 {
			time.Sleep(time.Second)
			require.Empty(t, n.Withdrawal().GetReason(), "after %d s", second)
		}
	})
}

// After an outage of all links, the link between the followers counts as working two rounds before the leader's links.
func TestALeaderWhoseLinksWorkAgainKeepsItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outageEnd := time.Now().Add(20 * time.Second)
		n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
			c := &clusterpb.Condition{Process: 2, ReachesVoters: time.Since(outageEnd) >= (windowRounds-mendRounds-2)*time.Second}
			n.Called(node, c)
			if time.Now().Before(outageEnd) {
				return nil, errNoResponse
			}
			return c, nil
		})
		time.Sleep(time.Minute)
		require.Zero(t, n.abandonments.Load())
	})
}

func TestAnIsolatedNodeStaysUnreadyUntilItsOwnConnectionsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
			if time.Since(began) >= 30*time.Second {
				c := n.ConditionFor(node)
				c.Vouches = true
				n.Called(node, c)
			}
			return nil, errNoResponse
		})
		time.Sleep(20 * time.Second)
		for range 20 {
			time.Sleep(time.Second)
			require.NotNil(t, n.Withdrawal(), "after %s", time.Since(began))
		}
	})
}
