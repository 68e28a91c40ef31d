package e2e

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestNodesJoinAndLeaveUnderWrites checks that no write is refused, the new node gets its share of
// the slots, and no acknowledged sample is missing. A replica's fence may refuse only series whose
// slots are moving, which the node that received the write then resends. It must not refuse other
// series or entire requests.
func TestNodesJoinAndLeaveUnderWrites(t *testing.T) {
	t.Parallel()
	onCluster(t, nodesJoinAndLeaveUnderWrites)
}

func nodesJoinAndLeaveUnderWrites(t *testing.T, b *bed) {
	leaves := len(b.nodes) - 1
	b.cli(0, "settings", "set", "move_series_per_second=150") // a low rate splits the slot move into many steps, each with a fence
	writers := []*backgroundWriter{b.writeInBackground("a", 100, 0), b.writeInBackground("b", 100, 1)}
	wrote := func() {
		for _, p := range writers {
			p.awaitWrites(5)
		}
	}
	for _, p := range writers {
		defer p.stop()
	}
	wrote()
	b.grow()
	b.settle()
	b.copies(3, "default")
	require.NoError(t, b.balanced(len(b.nodes)))
	b.write(len(b.nodes)-1, "c", batch("m", 100, time.Now().UnixMilli())...)
	b.noStayingSlotRefused()
	b.cli(0, "cluster", "remove", b.nodes[leaves].cfg.Name)
	b.stop(leaves)
	b.settle()
	b.noStayingSlotRefused()
	wrote()
	for _, p := range writers {
		p.stopUnrefused()
		p.complete(0, len(b.nodes)-1)
	}
}

// noStayingSlotRefused checks that no replica has refused an entire request, or a series whose slot
// has not moved.
func (b *bed) noStayingSlotRefused() {
	b.t.Helper()
	moved := 0.0
	for i, n := range b.nodes {
		if n.node == nil {
			continue
		}
		moved += counted(b, n.node.Reg, "muster_ingest_stale_series_total")
		require.Zero(b.t, counted(b, n.node.Reg, "muster_ingest_stale_unmoved_series_total"), "series of slots that stay, refused by n%d", i+1)
		require.Zero(b.t, counted(b, n.node.Reg, "muster_ingest_shares_refused_total", "stale"), "whole shares, refused by n%d", i+1)
	}
	b.t.Logf("%v series of slots that moved were refused, and sent again", moved)
}
