package cluster

import (
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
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
