package cluster

import (
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
)

// stopWithUncommitted stops the leader after it has logged commands that no other node receives. They would create
// the tenant "uncommitted".
func (b *partialBed) stopWithUncommitted(commands int) {
	b.t.Helper()
	command, err := state.EncodeCommand(clustertest.PutTenant("uncommitted"))
	require.NoError(b.t, err)
	b.cut(b.lead, b.followers...)
	for range commands {
		b.lead.node.raft.Engine().Raft.Apply(command, 0)
	}
	time.Sleep(10 * time.Second)
	b.lead.stop()
	b.leader()
	b.setLinks(false, b.lead, b.followers...)
}

// compactLogs makes the running nodes compact their logs. It then changes the leader, because a leader keeps retrying
// its first request to a stopped node.
func (b *partialBed) compactLogs() {
	b.t.Helper()
	leader := b.leader()
	for range 2 {
		require.NoError(b.t, leader.node.raft.Engine().Raft.Apply(make([]byte, 4<<20), 0).Error())
		time.Sleep(2 * time.Second)
	}
	require.NoError(b.t, leader.node.TransferLeadership(leader.ctx(), ""))
	time.Sleep(5 * time.Second)
}

// stopApplying blocks the node's next change of the control state until the test ends, as a hung disk does.
func (n *bedNode) stopApplying() {
	revision := n.node.State().Revision()
	n.node.OnChange(func(c consensus.Change) {
		if c.New.Revision() > revision {
			<-n.bed.t.Context().Done()
		}
	})
}

func TestAFormerLeaderCatchesUpIfItsUncommittedEntriesExtendPastTheSnapshot(t *testing.T) {
	withPartialBed(t, 3, func(t *testing.T, b *partialBed) {
		b.stopWithUncommitted(10)
		b.compactLogs()
		b.leader().propose(anyChange())
		var rejected atomic.Int32
		count := func(_ []string, a slog.Attr) slog.Attr {
			if strings.Contains(a.Value.String(), "previous log term mis-match") {
				rejected.Add(1)
				time.Sleep(time.Second) // a loop without a pause would stop the virtual clock
			}
			return a
		}
		b.adjust = func(n *Node, _ int) {
			n.raft.Log = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: count}))
		}
		b.lead.start()
		time.Sleep(time.Minute)
		require.NotNil(t, b.lead.node.State().Tenant("t"), "rejected %d requests", rejected.Load())
	})
}

func TestUncommittedEntriesBelowAnInstalledSnapshotAreNotReplicated(t *testing.T) {
	withPartialBed(t, 4, func(t *testing.T, b *partialBed) {
		e := b.lead.node.raft.Engine()
		r := e.Raft
		lagging := b.nodes[slices.IndexFunc(b.nodes, func(n *bedNode) bool { return !e.Voters()[n.name] })]
		batchEnd := lagging.node.raft.Engine().Raft.LastIndex() + uint64(raft.DefaultConfig().MaxAppendEntries)
		lagging.stop()
		for r.LastIndex() < batchEnd-1 { // the uncommitted entry ends the lagging node's first batch
			require.NoError(t, r.Barrier(0).Error())
		}
		b.stopWithUncommitted(1)
		b.compactLogs()
		b.lead.start()
		time.Sleep(20 * time.Second)
		require.NoError(t, b.leader().node.TransferLeadership(b.lead.ctx(), b.lead.name))

		var applied atomic.Bool
		lagging.start()
		lagging.node.OnChange(func(c consensus.Change) {
			if c.New.Tenant("uncommitted") != nil {
				applied.Store(true)
			}
		})
		time.Sleep(20 * time.Second)
		require.Nil(t, b.lead.node.State().Tenant("uncommitted"))
		require.False(t, applied.Load(), "%s applied a command that was never committed", lagging.name)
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
