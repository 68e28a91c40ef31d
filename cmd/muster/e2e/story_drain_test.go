package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestDrainUnderWrites drains, stops, starts and undrains a node while the other nodes accept
// writes.
func TestDrainUnderWrites(t *testing.T) {
	t.Parallel()
	onCluster(t, func(t *testing.T, b *bed) {
		drained := len(b.nodes) - 1
		name := b.nodes[drained].cfg.Name
		_, _, _ = b.try(0, "cluster", "transfer-leader", name) // try to make the node the leader; this fails if it is not a voter
		p := b.writeInBackground("a", 20, 0, 1)
		defer p.stop()
		p.awaitWrites(5)

		out := b.cli(0, "cluster", "drain", name)
		require.Contains(t, out, "is drained and safe to stop")
		status, text := b.post(drained, "a", snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...)))
		require.Equal(t, http.StatusServiceUnavailable, status, text)
		require.Contains(t, text, "draining")
		require.Error(t, b.nodes[drained].node.Ready.Err())
		require.NotEmpty(t, b.storeDoor(drained, "m"), "a Querier reads it until it is stopped")
		leader, _ := b.nodes[0].node.Cluster.Leader()
		require.NotEqual(t, name, leader)
		testkit.Eventually(b.t, "the status tells of the drain", func() error {
			out, msg, code := b.try(1, "cluster", "status") // retry, because a new leader needs a heartbeat from every node before the status is healthy
			if code != exitOK || !strings.Contains(out, name+" is draining since ") {
				return fmt.Errorf("exit %d: %s%s", code, out, msg)
			}
			return nil
		})
		p.awaitWrites(5)

		b.cli(1, "cluster", "undrain", name)
		b.settle()
		b.write(drained, "b", batch("m", 1, time.Now().UnixMilli())...)

		b.cli(1, "cluster", "drain", name)
		b.stop(drained)
		p.awaitWrites(10)
		b.start(drained)
		require.NotContains(t, b.nodes[drained].node.Ready.Failed(), "draining")
		b.settle()
		p.awaitWrites(5)
		p.stopUnrefused()
		b.write(drained, "b", batch("m", 1, time.Now().UnixMilli())...)
	})
}
