package ship

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// withClusters runs a test on the virtual clock with three and with five nodes. The nodes have just
// written their blocks of the window that starts at mint, an hour after its end.
func withClusters(t *testing.T, test func(t *testing.T, c *cluster, mint int64)) {
	testkit.Long(t)
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, mint := newCluster(t, t.TempDir(), size), time.Now().UnixMilli()
				time.Sleep(3 * time.Hour)
				c.replicate(t, mint)
				test(t, c, mint)
			})
		})
	}
}

func TestAWindowIsUploadedAsOneBlockAfter80Minutes(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		c.run(t, 19*time.Minute)
		require.Empty(t, blocksOf(t, c.root()))
		c.run(t, 3*time.Minute)
		c.requireOneCopy(t, 1, 1)
		objects := 0
		for _, n := range c.nodes {
			objects += n.bucket.count("") - n.bucket.count(time.Now().UTC().Format("2006-01")+".json")
			require.Zero(t, n.Pending())
			local, err := tsdb.BlocksIn(n.src.Dir)
			require.NoError(t, err)
			require.False(t, DelayedLedger{Ledger: n.cfg.Ledger}.Safe("a", 1, local[0].ULID), "the Store Gateway has not found the block yet")
		}
		require.Equal(t, 3, objects)
		require.Contains(t, opened(t, onlyBlock(t, c.root())), `{__name__="up", exported_tenant_id="7"} 0 240`)

		// Late samples reach the replicas' blocks at different times, and give one more block.
		for _, n := range c.nodes[:3] {
			writeSeries(t, n.src.Dir, mint, []labels.Labels{labels.FromStrings("__name__", "up")}, func(int, int) float64 { return 1 })
			c.run(t, 5*time.Minute)
		}
		c.run(t, 10*time.Minute)
		require.Equal(t, make([]int, len(c.nodes)), c.pending(t))
		require.Len(t, blocksOf(t, c.root()), 2)
		require.Equal(t, (clusterSeries+1)*samples, samplesIn(t, c.root()))
	})
}

func TestAReplicaThatWasDownAddsNothing(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		absent := c.builder(mint)
		absent.down = true
		c.run(t, 22*time.Minute)
		require.Equal(t, clusterSeries*samples, samplesIn(t, c.root()))
		absent.down = false
		c.run(t, time.Minute)
		c.requireOneCopy(t, 1, 1)
		local, err := tsdb.BlocksIn(absent.src.Dir)
		require.NoError(t, err)
		require.False(t, DelayedLedger{Ledger: absent.cfg.Ledger}.Safe("a", 1, local[0].ULID), "an empty result must not let the block go at once")
	})
}

// The member's block has a series that no other node has. It must not count as shipped until it has
// been read to its end.
func TestABlockThatIsNotReadToItsEndKeepsWaiting(t *testing.T) {
	for name, cause := range map[string]error{"stream is cut": errors.New("connection reset"), "stream ends early": errSilentEnd, "block is damaged": nil} {
		t.Run(name, func(t *testing.T) {
			testkit.Long(t)
			c := newCluster(t, t.TempDir(), 3)
			c.replicate(t, 0)
			index := filepath.Join(c.nodes[2].src.Dir, writeBlock(t, c.nodes[2].src.Dir, 0, 4).String(), indexName)
			intact, err := os.ReadFile(index)
			require.NoError(t, err)
			if cause == nil {
				require.NoError(t, os.Truncate(index, 100))
			}
			sent := 0
			c.fault = func(call, node string) error {
				if call == "series" && node == "n3" {
					if sent++; sent > 3 {
						return cause
					}
				}
				return nil
			}
			_, err = c.nodes[0].Sync(t.Context())
			require.NoError(t, err)
			require.Equal(t, []int{0, 0, 2}, c.pending(t))
			require.Equal(t, clusterSeries*samples, samplesIn(t, c.root()))

			require.NoError(t, os.WriteFile(index, intact, 0o600))
			_, err = c.nodes[2].Sync(t.Context())
			require.NoError(t, err)
			require.Equal(t, []int{0, 0, 0}, c.pending(t))
			require.Equal(t, (clusterSeries+4)*samples, samplesIn(t, c.root()))
		})
	}
}

func TestALostNoticeCostsNoUpload(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, _ int64) {
		var lost atomic.Bool
		c.fault = func(call, _ string) error {
			if call == "notice" && lost.CompareAndSwap(false, true) {
				return errors.New("timeout")
			}
			return nil
		}
		c.run(t, 23*time.Minute)
		require.True(t, lost.Load())
		c.requireOneCopy(t, 1, 1)
	})
}

func TestAnotherNodeBuildsIfTheBuilderFails(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		c.builder(mint).bucket.refuse = refuseBlocks(func() error { return errors.New("access denied") })
		c.run(t, 23*time.Minute)
		c.requireOneCopy(t, 1, 1)
	})
}

func TestAnotherNodeBuildsIfTheBuilderHangsForAnHour(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		c.builder(mint).bucket.refuse = refuseBlocks(func() error {
			time.Sleep(58 * time.Minute)
			require.Empty(t, blocksOf(t, c.root()))
			time.Sleep(5 * time.Minute)
			require.Equal(t, make([]int, len(c.nodes)), c.pending(t))
			return errors.New("timeout")
		})
		c.run(t, 90*time.Minute)
		require.GreaterOrEqual(t, samplesIn(t, c.root()), clusterSeries*samples)
	})
}

// Only uploads let retention free a full disk, so they must not need free space.
func TestNodesWithFullDisksUploadTheirBlocksUnmerged(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		writeBlock(t, c.nodes[0].src.Dir, mint-2*hour, 2) // unlike the others, this block needs no renamed labels
		for _, n := range c.nodes {
			n.cfg.CheckSpace = func(int64) error { return errors.New("disk is full") }
		}
		c.run(t, time.Hour)
		require.Equal(t, make([]int, len(c.nodes)), c.pending(t))
		require.Equal(t, (3*clusterSeries+2)*samples, samplesIn(t, c.root()))
		for _, id := range blocksOf(t, c.root()) {
			require.NotContains(t, fmt.Sprint(opened(t, filepath.Join(c.root(), id.String()))), " tenant_id")
		}
	})
}

func TestTheNodeWithTheLongestBlocksBuilds(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		c.replicate(t, mint+2*hour)
		c.nodes[1].cfg.BlockDuration = 4 * time.Hour
		time.Sleep(8 * time.Hour)
		for _, n := range c.nodes { // list the blocks, as scans before the windows were due have done
			n.keepStates(n.cfg.Sources())
			n.list(t.Context(), n.states[n.src.key()], false)
		}
		c.run(t, 2*time.Minute)
		c.requireOneCopy(t, 2, 1)
	})
}

func TestAMemberWithAnotherBucketIsLeftOut(t *testing.T) {
	c := newCluster(t, t.TempDir(), 3)
	c.replicate(t, 0)
	other := t.TempDir()
	for i, n := range c.nodes {
		m := Monitor(folderAt(t, []string{c.root(), c.root(), other}[i]), "muster/probe/n")
		n.cfg.Bucket = m
		m.bind(n.cfg.Ledger)
		require.NoError(t, m.Probe(t.Context()))
	}
	_, err := c.nodes[0].Sync(t.Context())
	require.NoError(t, err)
	require.Equal(t, []int{0, 0, 1}, c.pending(t))
	require.Error(t, c.nodes[2].MarkShipped(Notice{Window{"a", 1, 0, 2 * hour}, c.nodes[0].bucketID(), blocksOf(t, c.nodes[2].src.Dir), nil}))
	_, err = c.nodes[2].Sync(t.Context())
	require.NoError(t, err)
	require.Equal(t, clusterSeries*samples, samplesIn(t, other), "blocks that were shipped to another bucket are not subtracted")
}

func TestManyBlocksOfOneWindowAreShippedInSeveralMerges(t *testing.T) {
	testkit.Long(t)
	c := newCluster(t, t.TempDir(), 1)
	for i := range maxHeld + 1 {
		own(t, c.nodes[0].src.Dir, labels.FromStrings("__name__", "up", "i", fmt.Sprint(i)))
	}
	for slices.Max(c.pending(t)) > 0 {
		_, err := c.nodes[0].Sync(t.Context())
		require.NoError(t, err)
	}
	require.Equal(t, (maxHeld+1)*samples, samplesIn(t, c.root()))
	require.Len(t, blocksOf(t, c.root()), 2)
}

func TestALateBlockRepeatsItsSeriesOnAFullDisk(t *testing.T) {
	c := newCluster(t, t.TempDir(), 1)
	n := c.nodes[0]
	for _, times := range [][]int64{{10, 30, 40}, {20}} {
		var all []chunks.Sample
		for _, at := range times {
			all = append(all, chunks.GenerateSamples(int(at), 1)...)
		}
		_, err := promtsdb.CreateBlock([]storage.Series{storage.NewListSeries(labels.FromStrings("__name__", "up"), all)}, n.src.Dir, 0, promslog.NewNopLogger())
		require.NoError(t, err)
		n.cfg.CheckSpace = func(int64) error { return errors.New("disk is full") }
		_, err = n.Sync(t.Context())
		require.NoError(t, err)
	}
	require.Equal(t, 3+4, samplesIn(t, c.root()))
}
