package links

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The peers always have a leader. Enough of their responses arrive that the node is not isolated.
func TestALeaderlessNodeLeavesAlthoughMostVouchesAreLost(t *testing.T) {
	for _, period := range []int{3, 4, 7, 10} {
		t.Run(fmt.Sprintf("a response every %d s", period), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
					switch second := int(time.Since(began).Seconds()); {
					case second <= 5:
						n.HearLeader(nil)
					case node == "n2" || second%period != 0:
						return nil, errNoResponse
					}
					c := n.ConditionFor(node)
					c.HasLeader = true
					c.Vouches = true
					c.UnreachableProcess = 0
					return c, nil
				})
				time.Sleep(5 * time.Second)
				ready := 0
				for ; ready < 600 && n.Withdrawal() == nil; ready++ {
					time.Sleep(time.Second)
				}
				require.LessOrEqual(t, ready, 35, "seconds for which the node stayed ready")
			})
		})
	}
}

// The node catches up just after the leader's last response, and hears the successor two seconds after its peers.
func TestANodeThatHasCaughtUpDoesNotLeaveAgainAfterAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
			second := time.Since(began).Seconds()
			if second <= 19 || second >= 29 {
				n.HearLeader(nil)
			}
			if second >= 20 {
				n.applied.Store(7)
			}
			c := n.ConditionFor(node)
			c.Applied = 7
			c.HasLeader = second <= 22 || second >= 27
			c.Vouches = c.GetHasLeader()
			return c, nil
		})
		var ready []bool
		for range 40 {
			time.Sleep(time.Second)
			ready = append(ready, n.Withdrawal() == nil)
		}
		require.Equal(t, []bool{true, false, true}, slices.Compact(ready))
	})
}
