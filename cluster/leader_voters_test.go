package cluster

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestTheFirstThreeNodesVoteAtOnce(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Stable, b.timing.Pair = time.Hour, time.Hour
		b.cluster(3, entry.InitRequest{Name: "test", ReplicationFactor: 3})
		b.voters(3)
	})
}

// The first node keeps working alone if the second node stops before the third joins, even if it
// stops just before.
func TestTheSecondNodeMayStopBeforeTheThirdJoins(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Pair = time.Hour
		first := b.add("n1")
		tokens := first.init(entry.InitRequest{JoinTokens: 2, Slots: 64}).JoinTokens
		second := b.add("n2")
		second.join(tokens[0], first)
		second.stop()
		b.add("n3").join(tokens[1], first)
		b.voters(1)
		first.propose(clustertest.PutTenant("a"))
		second.start()
		b.voters(3)
	})
}

func TestTheOnlyVoterOfTwoNodesIsRemoved(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Pair = time.Hour
		first := b.cluster(2, entry.InitRequest{ReplicationFactor: 1})[0]
		b.settled()
		b.nodes[1].propose(clustertest.Removal("n1"))
		first.reachesEmptiness()
		b.empty("n1")
		testkit.Eventually(t, "n2 leads alone", func() error { // n2 must be promoted before n1 is removed, because no other node could promote it
			e := b.nodes[1].node.raft.Engine()
			for _, s := range e.Servers() {
				if s.Suffrage == raft.Voter && s.ID != e.Local {
					return errors.New(string(s.ID) + " votes")
				}
			}
			return nil
		})
		first.stop()
		b.gone("n1")
		b.voters(1)
	})
}
