package cluster

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/health"
)

// stopApplying blocks the node's next change of the control state until the test ends, as a hung disk does.
func (n *bedNode) stopApplying() {
	revision := n.node.State().Revision()
	n.node.OnChange(func(c consensus.Change) {
		if c.New.Revision() > revision {
			<-n.bed.t.Context().Done()
		}
	})
}

func TestANodeWhoseRaftCannotRestartBecomesStale(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		n := b.followers[0].node
		require.NoError(t, os.Mkdir(n.raft.Path("server"), 0o700)) // causes a read error
		n.raft.Restart(n.raft.Engine())
		b.lead.propose(anyChange())
		time.Sleep(35 * time.Second)
		require.Nil(t, n.State().Tenant("t"))
		require.NotEmpty(t, n.MissesRevocations(), "problems: %v", n.Problems())
	})
}

func TestANodeLearnsOfAMissedChangeFromAPeerThatAlsoLacksIt(t *testing.T) {
	withPartialBed(t, 5, func(t *testing.T, b *partialBed) {
		behind, peer := b.followers[0], b.followers[1]
		b.cut(behind, b.lead, b.followers[2], b.followers[3])
		peer.stopApplying()
		b.lead.propose(anyChange())
		time.Sleep(35 * time.Second)
		require.Equal(t, peer.name, behind.node.links.PeerWithLeader())
		require.NotEmpty(t, behind.node.MissesRevocations())
	})
}

func TestAStallOfAllDisksDuringAChangeLeavesAllNodesReady(t *testing.T) {
	withPartialBed(t, 3, func(_ *testing.T, b *partialBed) {
		for _, n := range b.followers {
			n.stopApplying()
		}
		b.hang(b.nodes...)
		b.lead.propose(anyChange())
		b.expect(40)
	})
}

func TestALeaderWhoseEveryDiskWriteTakesEighteenSecondsIsImpaired(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		for range 6 {
			b.hang(b.lead)
			time.Sleep(18 * time.Second)
		}
		require.Zero(t, b.followers[0].tolerance())
		require.False(t, b.lead.node.raft.Engine().Leads())
	})
}

func TestEitherEndOfABrokenLinkCanBeDrained(t *testing.T) {
	withPartialBed(t, 3, func(_ *testing.T, b *partialBed) {
		b.cut(b.followers[0], b.followers[1])
		b.expect(25, b.followers[1])
		b.lead.propose(drain(b.followers[0].name))
	})
}

func TestADrainIsNotSafeWhileAnImpairedNodeIsNeededForTheWriteQuorum(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		draining := b.followers[0]
		b.lead.propose(drain(draining.name))
		b.hang(b.lead)
		b.cut(draining, b.lead)
		time.Sleep(40 * time.Second)
		n := b.followers[1].node
		require.NotNil(t, health.Of(n.Health(), draining.name).GetImpaired())
		require.NotEmpty(t, health.DrainProgress(n.State(), draining.name, n.Health(), time.Now().UnixMilli()).WaitsFor)
	})
}

func TestTheLeaderElectedAfterANetworkOutageKeepsItsTerm(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		setAll := func(cut bool) {
			b.setLinks(cut, b.lead, b.followers...)
			b.setLinks(cut, b.followers[0], b.followers[1])
		}
		setAll(true)
		time.Sleep(20 * time.Second)
		setAll(false)
		term := b.leader().term()
		time.Sleep(30 * time.Second)
		require.Equal(t, term, b.leader().term())
	})
}

func TestAnImpairedNodeStaysUnreadyDuringALeadershipTransfer(t *testing.T) {
	withPartialBed(t, 5, func(t *testing.T, b *partialBed) {
		impaired := b.followers[3]
		b.cut(impaired, b.followers[1], b.followers[2])
		b.expect(25, impaired)
		require.NoError(t, b.lead.node.TransferLeadership(b.lead.ctx(), b.followers[0].name))
		for range 15 {
			b.expect(1, impaired)
		}
	})
}

func TestNoNodeLeavesForABrokenLinkThatWorksAgain(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		b.cut(b.followers[0], b.followers[1])
		b.expect(15)
		b.setLinks(false, b.followers[0], b.followers[1])
		b.expect(5)
		require.Zero(t, b.lead.tolerance(), "the link counts as broken")
		b.expect(20)
		require.Equal(t, 1, b.lead.tolerance())
	})
}
