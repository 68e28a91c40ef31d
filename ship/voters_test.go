package ship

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
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// runWithoutLeader is like run, but no node can confirm that the tenant exists.
func (c *cluster) runWithoutLeader(t *testing.T, d time.Duration) {
	for _, n := range c.nodes {
		n.cfg.Confirm = func(context.Context, Source) error { return errors.New("no leader") }
	}
	c.run(t, d)
	for _, n := range c.nodes {
		n.cfg.Confirm = nil
	}
}

// requireMajorityValue asserts that no block waits, and that the bucket has 5 and not 9 for the series m.
func (c *cluster) requireMajorityValue(t *testing.T) {
	t.Helper()
	require.NotContains(t, c.uploaded(t), `"m"} 9`)
	require.Contains(t, c.uploaded(t), `"m"} 5`)
	require.Equal(t, make([]int, len(c.nodes)), c.pending(t))
}

// Without a leader no build starts, so the builder first asks the replicas while they replay their WALs.
func TestAnUploadWaitsForReplicasThatReturnWithTheLeader(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		c.nodes[0].contest(t, mint, "m", 9)
		for _, n := range c.nodes[1:3] {
			require.NoError(t, os.RemoveAll(onlyBlock(t, n.src.Dir)))
			n.down, n.uncut = true, true
		}
		c.runWithoutLeader(t, 25*time.Minute)
		c.nodes[1].down, c.nodes[2].down = false, false
		c.run(t, 5*time.Minute)
		for _, n := range c.nodes[1:3] {
			n.contest(t, mint, "m", 5)
		}
		c.run(t, 21*time.Minute)
		c.requireMajorityValue(t)
	})
}

func TestUploadsResumeWithTheLeader(t *testing.T) {
	for name, empty := range map[string]int{"one replica has no samples": 1, "two replicas have no samples": 2} {
		t.Run(name, func(t *testing.T) {
			withClusters(t, func(t *testing.T, c *cluster, _ int64) {
				for _, n := range c.nodes[:empty] {
					require.NoError(t, os.RemoveAll(onlyBlock(t, n.src.Dir)))
				}
				c.runWithoutLeader(t, 25*time.Minute)
				c.run(t, 2*time.Minute)
				require.Equal(t, make([]int, len(c.nodes)), c.pending(t))
			})
		})
	}
}

// A repair can write a block before the returning replica has compacted its head.
func TestAFetchedBlockDoesNotEndTheWaitForAReplica(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		c.nodes[0].contest(t, mint, "m", 9)
		for _, n := range c.nodes[1:3] {
			blocks, err := tsdb.BlocksIn(n.src.Dir)
			require.NoError(t, err)
			blockdir.Fetched.Mark(&blocks[0].BlockMeta)
			require.NoError(t, durable.WriteJSON(filepath.Join(blocks[0].Dir, blockdir.MetaName), blocks[0].BlockMeta))
			n.down, n.idle, n.uncut = true, true, true
		}
		c.run(t, 25*time.Minute)
		c.nodes[1].down, c.nodes[2].down = false, false
		c.run(t, 11*time.Minute)
		for _, n := range c.nodes[1:3] {
			n.contest(t, mint, "m", 5)
		}
		c.run(t, 21*time.Minute)
		c.requireMajorityValue(t)
	})
}

// fiveReplicas is a ring with a write quorum of three.
type fiveReplicas struct{ Members }

func (fiveReplicas) CanOutvote(_ Window, absent []string) bool { return len(absent) > 2 }

func TestAnUploadWaitsForReplicasThatCanReverseAVote(t *testing.T) {
	testkit.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c, mint := newCluster(t, t.TempDir(), 5), time.Now().UnixMilli()
		time.Sleep(5 * time.Hour)
		for i, v := range []float64{9, 9, 5, 5, 5} {
			n := c.nodes[i]
			n.contest(t, mint, "m", v)
			n.contest(t, mint+2*hour, "agreed", 1)
			n.cfg.Members, n.down = fiveReplicas{n.cfg.Members}, i > 2
		}
		c.run(t, 22*time.Minute)
		require.Contains(t, c.uploaded(t), `"agreed"} 1`, "a window without conflicts does not wait")
		c.nodes[3].down, c.nodes[4].down = false, false
		c.run(t, 21*time.Minute)
		c.requireMajorityValue(t)
	})
}

func TestAnUploadWaitsForAReplicaThatReturnedBeforeTheWindowWasDue(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		c.nodes[0].contest(t, mint, "m", 9)
		for _, n := range c.nodes[1:3] {
			require.NoError(t, os.RemoveAll(onlyBlock(t, n.src.Dir)))
			n.down, n.uncut = true, true
		}
		c.run(t, 19*time.Minute)
		c.nodes[1].down = false
		c.run(t, 3*time.Minute)
		c.nodes[2].down = false
		for _, n := range c.nodes[1:3] {
			n.contest(t, mint, "m", 5)
		}
		c.run(t, 21*time.Minute)
		c.requireMajorityValue(t)
	})
}
