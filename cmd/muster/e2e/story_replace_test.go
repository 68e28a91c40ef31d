package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestAnyNodeMayFailOnceAllMachinesWereReplaced replaces all nodes of a cluster. Afterwards,
// queries must return every sample with any one of the new nodes stopped.
func TestAnyNodeMayFailOnceAllMachinesWereReplaced(t *testing.T) {
	t.Parallel()
	for name, leave := range map[string][]int{"in their order": {0, 1, 2}, "in another order": {2, 0, 1}} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := slottedBed(t, 3, 3, fewSlots)
				now := time.Now().UnixMilli()
				b.write(0, "a", batch("m", 100, now)...)
				for range 3 {
					b.grow()
				}
				b.settle()
				b.write(1, "a", batch("m", 100, now+1000)...)
				for _, i := range leave {
					b.cli(3, "cluster", "remove", b.nodes[i].cfg.Name)
					b.stop(i)
				}
				b.settle()
				for down := 3; down < 6; down++ {
					testkit.Eventually(b.t, "one node may fail", func() error {
						st := b.nodes[3].node.Cluster.State()
						if n := health.FailureTolerance(st, b.nodes[3].node.Cluster.Health(), time.Now().UnixMilli()); n != 1 {
							return fmt.Errorf("%d may fail", n)
						}
						return nil
					})
					b.stop(down)
					for i := 3; i < 6; i++ {
						if i == down {
							continue
						}
						testkit.Eventually(b.t, "a complete answer", func() error {
							got, err := b.ask(i, "-t", "a", fmt.Sprintf("sum(count_over_time(m[2h] @ %d))", now/1000+120))
							if err == nil {
								require.Equal(t, map[string]float64{"{}": 200}, got, "n%d without n%d", i+1, down+1)
							}
							return err
						})
					}
					b.start(down)
					b.settle()
				}
			})
		})
	}
}

// TestARemovalFromThreeNodesKeepsTwoCopies removes one of three nodes with a replication factor of
// 2. Both remaining nodes must then have every sample.
func TestARemovalFromThreeNodesKeepsTwoCopies(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 2, fewSlots)
		now := time.Now().UnixMilli()
		b.write(0, "a", batch("m", 100, now)...)
		require.Less(t, len(b.storeDoor(0, "m")), 100)
		b.cli(0, "cluster", "remove", "n3")
		b.stop(2)
		b.settle()
		require.Len(t, b.storeDoor(0, "m"), 100)
		require.Len(t, b.storeDoor(1, "m"), 100)
		b.grow()
		b.settle()
		require.Equal(t, map[string]float64{"{}": 100}, b.query(0, "-t", "a", fmt.Sprintf("sum(count_over_time(m[2h] @ %d))", now/1000+120)))
	})
}
