package ship_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// runWithoutLeader is like run, but no node can confirm that the tenant exists.
func runWithoutLeader(c *shiptest.Cluster, t *testing.T, d time.Duration) {
	for _, n := range c.Nodes {
		n.Config().Confirm = func(context.Context, layout.Source) error { return errors.New("no leader") }
	}
	c.Run(t, d)
	for _, n := range c.Nodes {
		n.Config().Confirm = nil
	}
}

// requireMajorityValue asserts that no block waits, and that the bucket has 5 and not 9 for the series m.
func requireMajorityValue(c *shiptest.Cluster, t *testing.T) {
	t.Helper()
	require.NotContains(t, uploaded(c, t), `"m"} 9`)
	require.Contains(t, uploaded(c, t), `"m"} 5`)
	require.Equal(t, make([]int, len(c.Nodes)), c.Pending(t))
}

// Without a leader no build starts, so the builder first asks the replicas while they replay their WALs.
func TestAnUploadWaitsForReplicasThatReturnWithTheLeader(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		contest(c.Nodes[0], t, mint, "m", 9)
		for _, n := range c.Nodes[1:3] {
			require.NoError(t, os.RemoveAll(shiptest.OnlyBlock(t, n.Src.Dir)))
			n.Down, n.Uncut = true, true
		}
		runWithoutLeader(c, t, 25*time.Minute)
		c.Nodes[1].Down, c.Nodes[2].Down = false, false
		c.Run(t, 5*time.Minute)
		for _, n := range c.Nodes[1:3] {
			contest(n, t, mint, "m", 5)
		}
		c.Run(t, 21*time.Minute)
		requireMajorityValue(c, t)
	})
}

func TestUploadsResumeWithTheLeader(t *testing.T) {
	for name, empty := range map[string]int{"one replica has no samples": 1, "two replicas have no samples": 2} {
		t.Run(name, func(t *testing.T) {
			shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, _ int64) {
				for _, n := range c.Nodes[:empty] {
					require.NoError(t, os.RemoveAll(shiptest.OnlyBlock(t, n.Src.Dir)))
				}
				runWithoutLeader(c, t, 25*time.Minute)
				c.Run(t, 2*time.Minute)
				require.Equal(t, make([]int, len(c.Nodes)), c.Pending(t))
			})
		})
	}
}

// A repair can write a block before the returning replica has compacted its head.
func TestAFetchedBlockDoesNotEndTheWaitForAReplica(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		contest(c.Nodes[0], t, mint, "m", 9)
		for _, n := range c.Nodes[1:3] {
			blocks, err := tsdb.BlocksIn(n.Src.Dir)
			require.NoError(t, err)
			blockdir.Fetched.Mark(&blocks[0].BlockMeta)
			require.NoError(t, durable.WriteJSON(filepath.Join(blocks[0].Dir, blockdir.MetaName), blocks[0].BlockMeta))
			n.Down, n.Idle, n.Uncut = true, true, true
		}
		c.Run(t, 25*time.Minute)
		c.Nodes[1].Down, c.Nodes[2].Down = false, false
		c.Run(t, 11*time.Minute)
		for _, n := range c.Nodes[1:3] {
			contest(n, t, mint, "m", 5)
		}
		c.Run(t, 21*time.Minute)
		requireMajorityValue(c, t)
	})
}

// fiveReplicas is a ring with a write quorum of three.
type fiveReplicas struct{ ship.Members }

func (fiveReplicas) Quorum(layout.Window) int { return 3 }

func (fiveReplicas) CanOutvote(_ layout.Window, absent []string) bool { return len(absent) > 2 }

func TestAnUploadWaitsForReplicasThatCanReverseAVote(t *testing.T) {
	testkit.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c, mint := shiptest.NewCluster(t, t.TempDir(), 5), time.Now().UnixMilli()
		time.Sleep(5 * time.Hour)
		for i, v := range []float64{9, 9, 5, 5, 5} {
			n := c.Nodes[i]
			contest(n, t, mint, "m", v)
			contest(n, t, mint+2*shiptest.Hour, "agreed", 1)
			n.Config().Members, n.Down = fiveReplicas{Members: n.Config().Members}, i > 2
		}
		c.Run(t, 22*time.Minute)
		require.Contains(t, uploaded(c, t), `"agreed"} 1`, "a window without conflicts does not wait")
		c.Nodes[3].Down, c.Nodes[4].Down = false, false
		c.Run(t, 21*time.Minute)
		requireMajorityValue(c, t)
	})
}

// A move of the slot has left the refused value on two nodes, and one replica with the acknowledged value is down.
func TestAnUploadWaitsForAReplicaThatCanDrawLevel(t *testing.T) {
	testkit.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c, mint := shiptest.NewCluster(t, t.TempDir(), 4), time.Now().UnixMilli()
		time.Sleep(5 * time.Hour)
		for i, v := range []float64{9, 9, 5, 5} {
			n := c.Nodes[i]
			contest(n, t, mint, "m", v)
			contest(n, t, mint+2*shiptest.Hour, "agreed", 1)
			n.Config().Members, n.Down = fiveReplicas{Members: n.Config().Members}, i == 3
		}
		c.Run(t, 22*time.Minute)
		require.Contains(t, uploaded(c, t), `"agreed"} 1`, "a window without conflicts does not wait")
		require.NotContains(t, uploaded(c, t), `"m"} 9`)
	})
}

// Two moves have left the refused value on three nodes, and the acknowledged value is on its quorum of two.
func TestAnUploadKeepsAValueThatHasAQuorum(t *testing.T) {
	testkit.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c, mint := shiptest.NewCluster(t, t.TempDir(), 5), time.Now().UnixMilli()
		time.Sleep(5 * time.Hour)
		for i, v := range []float64{9, 9, 9, 5, 5} {
			contest(c.Nodes[i], t, mint, "m", v)
		}
		c.Run(t, time.Hour)
		require.Contains(t, uploaded(c, t), `"m"} 5`)
	})
}

func TestAnUploadWaitsForAReplicaThatReturnedBeforeTheWindowWasDue(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		contest(c.Nodes[0], t, mint, "m", 9)
		for _, n := range c.Nodes[1:3] {
			require.NoError(t, os.RemoveAll(shiptest.OnlyBlock(t, n.Src.Dir)))
			n.Down, n.Uncut = true, true
		}
		c.Run(t, 19*time.Minute)
		c.Nodes[1].Down = false
		c.Run(t, 3*time.Minute)
		c.Nodes[2].Down = false
		for _, n := range c.Nodes[1:3] {
			contest(n, t, mint, "m", 5)
		}
		c.Run(t, 21*time.Minute)
		requireMajorityValue(c, t)
	})
}
