package links

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// testNode is n1 of three voters. It wins every election.
type testNode struct {
	*Monitor
	applied      atomic.Uint64
	abandonments atomic.Int32
}

func (*testNode) Leads() bool             { return true }
func (*testNode) Voters() map[string]bool { return map[string]bool{"n1": true, "n2": true, "n3": true} }
func (n *testNode) Abandon(time.Duration) { n.abandonments.Add(1) }

// peer returns a member's response to a ping.
type peer func(n *testNode, node string) (*clusterpb.Condition, error)

func startNode(t *testing.T, respond peer) *testNode {
	c := statetest.New(t, time.Now, nil)
	c.Join("n2")
	c.Join("n3")
	c.Apply(&clusterpb.PutRing{Name: "replicated", Tenants: []string{"t"}, ReplicationFactor: 3})
	n := &testNode{}
	n.Monitor = New(Config{
		Name:    "n1",
		Process: 1,
		Round:   time.Second,
		State:   c.State,
		Applied: n.applied.Load,
		Stall:   func() time.Duration { return 0 },
		Log:     slog.New(slog.DiscardHandler),
		Ping: func(_ context.Context, node string, _ *clusterpb.Condition) (*clusterpb.Condition, error) {
			return respond(n, node)
		},
	})
	go n.Run(t.Context(), n)
	time.Sleep(time.Second / 2)
	return n
}

func TestALeaderAbandonsItsTermOnlyIfAnotherWouldDoBetter(t *testing.T) {
	for name, c := range map[string]struct {
		calls bool
		own   *clusterpb.Condition
		err   error
		want  int32
	}{
		"a closed port":    {want: 1},
		"its links fail":   {calls: true, own: &clusterpb.Condition{ReachesVoters: true}, err: errNoResponse, want: 1},
		"all links fail":   {calls: true, own: &clusterpb.Condition{}, err: errNoResponse},
		"most calls to it": {calls: true, own: &clusterpb.Condition{ReachesVoters: true, UnreachableProcess: 1}, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
					if c.calls {
						n.Called(node, c.own)
					}
					return c.own, c.err
				})
				time.Sleep(16 * time.Second)
				require.Equal(t, c.want, n.abandonments.Load())
				time.Sleep(100 * time.Second)
				require.Equal(t, c.want, n.abandonments.Load())
			})
		})
	}
}

func TestANodeIsStaleWhileItLagsByFifteenSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
			c := n.ConditionFor(node)
			c.Applied = uint64(time.Since(began).Seconds())
			c.HasLeader = true
			return c, nil
		})
		time.Sleep(time.Minute)
		n.applied.Store(40)
		require.NotEmpty(t, n.Stale(), "partial progress gives no new grace period")
		n.applied.Store(46)
		require.Empty(t, n.Stale())
	})
}

func TestTheLossOfTheQuorumMakesNoNodeStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
			c := n.ConditionFor(node)
			c.Applied = 7
			c.HasLeader = time.Since(began) <= recentRounds*time.Second
			return c, nil
		})
		time.Sleep(time.Minute)
		require.Nil(t, n.Withdrawal())
	})
}

func TestAnImpairedNodeStaysUnreadyWhenItCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
			own := &clusterpb.Health{Report: &clusterpb.Report{Node: "n1"}}
			if n.Withdrawal() != nil {
				own.Impaired = &clusterpb.Impairment{Reason: "cannot reach n2"}
			}
			n.HearLeader([]*clusterpb.Health{own})
			c := n.ConditionFor(node)
			c.Applied = 7
			c.Vouches = true
			return c, nil
		})
		time.Sleep(19 * time.Second)
		require.NotEmpty(t, n.Stale())
		n.applied.Store(7)
		require.NotNil(t, n.Withdrawal())
	})
}

// A leader behind a slow link finds itself impaired while its peers have no leader, and so have stopped vouching.
func TestANodeDoesNotLeaveTheLoadBalancerOnAnExpiringVouch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
			own := &clusterpb.Health{Report: &clusterpb.Report{Node: "n1"}}
			if time.Since(began) >= 14*time.Second {
				own.Impaired = &clusterpb.Impairment{Reason: "cannot be reached from n2"}
			}
			n.HearLeader([]*clusterpb.Health{own})
			c := n.ConditionFor(node)
			c.Vouches = time.Since(began) <= 10*time.Second || time.Since(began) >= 25*time.Second
			return c, nil
		})
		var ready []bool
		for range 35 {
			time.Sleep(time.Second)
			ready = append(ready, n.Withdrawal() == nil)
		}
		require.Equal(t, []bool{true, false}, slices.Compact(ready))
	})
}

// The followers of a slow leader lose it one after the other, and the first of them can be the last to hear its successor.
func TestANodeHasTimeToReachTheLeaderThatItsPeersHaveJustElected(t *testing.T) {
	for _, reaches := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
				second := time.Since(began).Seconds()
				if second <= 5 || (reaches && second >= 29) {
					n.HearLeader(nil)
				}
				c := n.ConditionFor(node)
				c.Vouches = second <= 19 || second >= 27
				return c, nil
			})
			for range 30 {
				time.Sleep(time.Second)
				require.Nil(t, n.Withdrawal(), time.Since(began))
			}
			time.Sleep(3 * time.Second)
			require.Equal(t, reaches, n.Withdrawal() == nil)
		})
	}
}

// Behind a slow link, a change can arrive before the leader's response that reports the node as impaired.
func TestAStaleNodeReturnsOnlyAfterTheLeaderHasResponded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
			if second := time.Since(began).Seconds(); second <= 14 || second >= 40 {
				n.HearLeader(nil)
			}
			c := n.ConditionFor(node)
			c.Applied = 7
			c.HasLeader = true
			c.Vouches = true
			return c, nil
		})
		time.Sleep(21 * time.Second)
		require.NotEmpty(t, n.Stale())
		n.applied.Store(7)
		for range 18 {
			require.NotNil(t, n.Withdrawal(), time.Since(began))
			time.Sleep(time.Second)
		}
		time.Sleep(2 * time.Second)
		require.Nil(t, n.Withdrawal())
	})
}
