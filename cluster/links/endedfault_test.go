package links

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// verdict returns a leader's list with n1 and the other running members.
func verdict(blamed bool, running ...string) []*clusterpb.Health {
	all := []*clusterpb.Health{{Report: &clusterpb.Report{Node: "n1"}}}
	if blamed {
		all[0].Impaired = &clusterpb.Impairment{Cause: health.CauseLink, Reason: "cannot be reached from n2"}
	}
	for _, node := range running {
		all = append(all, &clusterpb.Health{Report: &clusterpb.Report{Node: node, Process: 1}})
	}
	return all
}

// readinessChanges lets time pass, and returns the node's first readiness and each change.
func (n *testNode) readinessChanges(seconds int) (ready []bool) {
	for range seconds {
		time.Sleep(time.Second)
		ready = append(ready, n.Withdrawal() == nil)
	}
	return slices.Compact(ready)
}

// A paused node has no rounds, so it finds that its peers have suddenly missed many responses.
func TestAResumedNodeLeavesOnlyIfALinkStillFails(t *testing.T) {
	const pausedAt = 20
	for name, c := range map[string]struct {
		rounds string // the peers' rounds after the pause; x is a round without a response
		dead   string
		want   []bool
	}{
		"the links work":       {rounds: "x", want: []bool{true}},
		"the peers reconnect":  {rounds: "xxx", want: []bool{true}},
		"another node is dead": {rounds: "x", dead: "n3", want: []bool{true}},
		"the links fail":       {rounds: "xxxxxxxx", want: []bool{true, false, true}},
		"the links fail again": {rounds: "x.......xx", want: []bool{true, false, true}},
		"packets are lost":     {rounds: strings.Repeat("x...", 15), want: []bool{true, false}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				inbound := map[string]*link{"n2": {}, "n3": {}}
				running := slices.DeleteFunc([]string{"n2", "n3"}, func(node string) bool { return node == c.dead })
				n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
					if node == c.dead {
						return nil, errNoResponse
					}
					l, round := inbound[node], int(time.Since(began).Seconds())-pausedAt
					if round == 0 {
						l.missed = 1<<30 - 1
					}
					l.responded = round < 0 || round >= len(c.rounds) || c.rounds[round] == '.'
					l.endRound()
					n.HearLeader(verdict(l.broken, running...))
					response := n.ConditionFor(node)
					response.Vouches = true
					if l.isFailing() {
						response.UnreachableProcess = n.cfg.Process
					}
					return response, nil
				})
				require.Equal(t, c.want, n.readinessChanges(60))
			})
		})
	}
}

// The leader n2 vouches until it dies. Six seconds later n3 vouches as its successor, which n1 hears two seconds later.
func TestAHealthyNodeStaysReadyAfterASlowLeaderDies(t *testing.T) {
	for name, c := range map[string]struct {
		// lost and peerLost are the seconds of the leader's last responses to n1 and n3, unless it dies earlier.
		lost, peerLost int
		// blamed makes the leader's pings to n1 fail, for which it blames n1 from second 20.
		blamed    bool
		err       error
		lastDeath int // after a later death, n1 has rightly left before it could notice
	}{
		"killed after both followers lost it": {lost: 5, peerLost: 5, err: syscall.ECONNREFUSED, lastDeath: 24},
		"silent after both followers lost it": {lost: 5, peerLost: 5, err: errNoResponse, lastDeath: 21},
		"killed after one follower lost it":   {lost: 5, peerLost: 60, err: syscall.ECONNREFUSED, lastDeath: 24},
		"silent after one follower lost it":   {lost: 5, peerLost: 60, err: errNoResponse, lastDeath: 21},
		"killed after blaming a follower":     {lost: 60, peerLost: 60, blamed: true, err: syscall.ECONNREFUSED, lastDeath: 24},
		"silent after blaming a follower":     {lost: 60, peerLost: 60, blamed: true, err: errNoResponse, lastDeath: 21},
	} {
		for death := 16; death <= c.lastDeath; death++ {
			t.Run(fmt.Sprintf("%s at %d s", name, death), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					began := time.Now()
					n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
						second := int(time.Since(began).Seconds())
						switch {
						case second <= min(c.lost, death-1):
							n.HearLeader(verdict(c.blamed && second >= 20, "n2", "n3"))
						case second >= death+8:
							n.HearLeader(verdict(false, "n3"))
						}
						response := n.ConditionFor(node)
						response.Vouches = true
						switch {
						case node == "n3":
							response.Vouches = second <= min(c.peerLost, death-1)+recentRounds || second >= death+6
						case second >= death:
							return nil, c.err
						case c.blamed:
							response.UnreachableProcess = n.cfg.Process
						}
						return response, nil
					})
					require.Equal(t, []bool{true}, n.readinessChanges(45))
				})
			})
		}
	}
}

// A firewall that rejects connections looks like a leader that has stopped.
func TestANodeLeavesIfOnlyItsConnectionsToTheLeaderAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, func(n *testNode, node string) (*clusterpb.Condition, error) {
			c := n.ConditionFor(node)
			c.Vouches = true
			n.Called(node, c)
			if node == "n2" {
				return nil, syscall.ECONNREFUSED
			}
			return c, nil
		})
		require.Equal(t, []bool{true, false}, n.readinessChanges(22))
	})
}
