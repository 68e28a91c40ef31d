package ship_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb"
)

func TestAWindowIsUploadedAsOneBlockAfter80Minutes(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		c.Run(t, 19*time.Minute)
		require.Empty(t, shiptest.BlocksOf(t, c.Root()))
		c.Run(t, 3*time.Minute)
		c.RequireOneCopy(t, 1, 1)
		objects := 0
		for _, n := range c.Nodes {
			objects += n.Bucket.Count("") - n.Bucket.Count(time.Now().UTC().Format("2006-01")+".json")
			require.Zero(t, n.Pending())
			local, err := tsdb.BlocksIn(n.Src.Dir)
			require.NoError(t, err)
			require.False(t, retention{n.Config().Ledger, time.Now}.mayDelete("a", 1, local[0].ULID), "the Store Gateway has not found the block yet")
		}
		require.Equal(t, 3, objects)
		require.Contains(t, opened(t, shiptest.OnlyBlock(t, c.Root())), `{__name__="up", exported_tenant_id="7"} 0 240`)

		// Late samples reach the replicas' blocks at different times, and give one more block.
		for _, n := range c.Nodes[:3] {
			shiptest.WriteSeries(t, n.Src.Dir, mint, []labels.Labels{labels.FromStrings("__name__", "up")}, func(int, int) float64 { return 1 })
			c.Run(t, 5*time.Minute)
		}
		c.Run(t, 10*time.Minute)
		require.Equal(t, make([]int, len(c.Nodes)), c.Pending(t))
		require.Len(t, shiptest.BlocksOf(t, c.Root()), 2)
		require.Equal(t, (shiptest.ClusterSeries+1)*shiptest.Samples, shiptest.SamplesIn(t, c.Root()))
	})
}

func TestAReplicaThatWasDownAddsNothing(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		absent := builderOf(c, mint)
		absent.Down = true
		c.Run(t, 22*time.Minute)
		require.Equal(t, shiptest.ClusterSeries*shiptest.Samples, shiptest.SamplesIn(t, c.Root()))
		absent.Down = false
		c.Run(t, time.Minute)
		c.RequireOneCopy(t, 1, 1)
		local, err := tsdb.BlocksIn(absent.Src.Dir)
		require.NoError(t, err)
		require.False(t, retention{absent.Config().Ledger, time.Now}.mayDelete("a", 1, local[0].ULID), "an empty result must not let the block go at once")
	})
}

// The member's block has a series that no other node has. It must not count as shipped until it has
// been read to its end.
func TestABlockThatIsNotReadToItsEndKeepsWaiting(t *testing.T) {
	for name, cause := range map[string]error{"stream is cut": errors.New("connection reset"), "stream ends early": shiptest.ErrSilentEnd, "block is damaged": nil} {
		t.Run(name, func(t *testing.T) {
			testkit.Long(t)
			c := shiptest.NewCluster(t, t.TempDir(), 3)
			c.Replicate(t, 0)
			index := filepath.Join(c.Nodes[2].Src.Dir, shiptest.WriteBlock(t, c.Nodes[2].Src.Dir, 0, 4).String(), layout.IndexName)
			intact, err := os.ReadFile(index)
			require.NoError(t, err)
			if cause == nil {
				require.NoError(t, os.Truncate(index, 100))
			}
			sent := 0
			c.Fault = func(call, node string) error {
				if call == "series" && node == "n3" {
					if sent++; sent > 3 {
						return cause
					}
				}
				return nil
			}
			_, err = c.Nodes[0].Sync(t.Context())
			require.NoError(t, err)
			require.Equal(t, []int{0, 0, 2}, c.Pending(t))
			require.Equal(t, shiptest.ClusterSeries*shiptest.Samples, shiptest.SamplesIn(t, c.Root()))

			require.NoError(t, os.WriteFile(index, intact, 0o600))
			_, err = c.Nodes[2].Sync(t.Context())
			require.NoError(t, err)
			require.Equal(t, []int{0, 0, 0}, c.Pending(t))
			require.Equal(t, (shiptest.ClusterSeries+4)*shiptest.Samples, shiptest.SamplesIn(t, c.Root()))
		})
	}
}

func TestALostNoticeCostsNoUpload(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, _ int64) {
		var lost atomic.Bool
		c.Fault = func(call, _ string) error {
			if call == "notice" && lost.CompareAndSwap(false, true) {
				return errors.New("timeout")
			}
			return nil
		}
		c.Run(t, 23*time.Minute)
		require.True(t, lost.Load())
		c.RequireOneCopy(t, 1, 1)
	})
}

func TestAnotherNodeBuildsIfTheBuilderFails(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		builderOf(c, mint).Bucket.Refuse = shiptest.RefuseBlocks(func() error { return errors.New("access denied") })
		c.Run(t, 23*time.Minute)
		c.RequireOneCopy(t, 1, 1)
	})
}

func TestAnotherNodeBuildsIfTheBuilderHangsForAnHour(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		builderOf(c, mint).Bucket.Refuse = shiptest.RefuseBlocks(func() error {
			time.Sleep(58 * time.Minute)
			require.Empty(t, shiptest.BlocksOf(t, c.Root()))
			time.Sleep(5 * time.Minute)
			require.Equal(t, make([]int, len(c.Nodes)), c.Pending(t))
			return errors.New("timeout")
		})
		c.Run(t, 90*time.Minute)
		require.GreaterOrEqual(t, shiptest.SamplesIn(t, c.Root()), shiptest.ClusterSeries*shiptest.Samples)
	})
}

// Only uploads let retention free a full disk, so they must not need free space.
func TestNodesWithFullDisksUploadTheirBlocksUnmerged(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		shiptest.WriteBlock(t, c.Nodes[0].Src.Dir, mint-2*shiptest.Hour, 2) // unlike the others, this block needs no renamed labels
		for _, n := range c.Nodes {
			n.Config().CheckSpace = func(int64) error { return errors.New("disk is full") }
		}
		c.Run(t, time.Hour)
		require.Equal(t, make([]int, len(c.Nodes)), c.Pending(t))
		require.Equal(t, (3*shiptest.ClusterSeries+2)*shiptest.Samples, shiptest.SamplesIn(t, c.Root()))
		for _, id := range shiptest.BlocksOf(t, c.Root()) {
			require.NotContains(t, fmt.Sprint(opened(t, filepath.Join(c.Root(), id.String()))), " tenant_id")
		}
	})
}

func TestTheNodeWithTheLongestBlocksBuilds(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		c.Replicate(t, mint+2*shiptest.Hour)
		c.Nodes[1].Config().BlockDuration = 4 * time.Hour
		time.Sleep(8 * time.Hour)
		for _, n := range c.Nodes { // list the blocks, as scans before the windows were due have done
			n.KeepStates(n.Config().Sources())
			n.List(t.Context(), n.States()[n.Src.Key()], false)
		}
		c.Run(t, 2*time.Minute)
		c.RequireOneCopy(t, 2, 1)
	})
}

func TestAMemberWithAnotherBucketIsLeftOut(t *testing.T) {
	c := shiptest.NewCluster(t, t.TempDir(), 3)
	c.Replicate(t, 0)
	other := t.TempDir()
	for i, n := range c.Nodes {
		m := ship.Monitor(folderAt(t, []string{c.Root(), c.Root(), other}[i]), "muster/probe/n")
		n.Config().Bucket = m
		n.Config().Monitor = m
		m.Bind(n.Config().Ledger)
		require.NoError(t, m.Probe(t.Context()))
	}
	_, err := c.Nodes[0].Sync(t.Context())
	require.NoError(t, err)
	require.Equal(t, []int{0, 0, 1}, c.Pending(t))
	require.Error(t, c.Nodes[2].MarkShipped(ship.Notice{layout.Window{Tenant: "a", Incarnation: 1, MinTime: 0, MaxTime: 2 * shiptest.Hour}, c.Nodes[0].BucketID(), shiptest.BlocksOf(t, c.Nodes[2].Src.Dir), nil}))
	_, err = c.Nodes[2].Sync(t.Context())
	require.NoError(t, err)
	require.Equal(t, shiptest.ClusterSeries*shiptest.Samples, shiptest.SamplesIn(t, other), "blocks that were shipped to another bucket are not subtracted")
}

func TestManyBlocksOfOneWindowAreShippedInSeveralMerges(t *testing.T) {
	testkit.Long(t)
	c := shiptest.NewCluster(t, t.TempDir(), 1)
	for i := range ship.MaxHeld + 1 {
		WriteOwn(t, c.Nodes[0].Src.Dir, labels.FromStrings("__name__", "up", "i", fmt.Sprint(i)))
	}
	for slices.Max(c.Pending(t)) > 0 {
		_, err := c.Nodes[0].Sync(t.Context())
		require.NoError(t, err)
	}
	require.Equal(t, (ship.MaxHeld+1)*shiptest.Samples, shiptest.SamplesIn(t, c.Root()))
	require.Len(t, shiptest.BlocksOf(t, c.Root()), 2)
}

func TestALateBlockRepeatsItsSeriesOnAFullDisk(t *testing.T) {
	c := shiptest.NewCluster(t, t.TempDir(), 1)
	n := c.Nodes[0]
	for _, times := range [][]int64{{10, 30, 40}, {20}} {
		var all []chunks.Sample
		for _, at := range times {
			all = append(all, chunks.GenerateSamples(int(at), 1)...)
		}
		_, err := promtsdb.CreateBlock([]storage.Series{storage.NewListSeries(labels.FromStrings("__name__", "up"), all)}, n.Src.Dir, 0, promslog.NewNopLogger())
		require.NoError(t, err)
		n.Config().CheckSpace = func(int64) error { return errors.New("disk is full") }
		_, err = n.Sync(t.Context())
		require.NoError(t, err)
	}
	require.Equal(t, 3+4, shiptest.SamplesIn(t, c.Root()))
}

// builderOf returns the node that comes first for the two-hour window that starts at mint.
func builderOf(c *shiptest.Cluster, mint int64) *shiptest.Member {
	w := layout.Window{Tenant: "a", Incarnation: 1, MinTime: mint, MaxTime: mint + 2*shiptest.Hour}
	return slices.MinFunc(c.Nodes, func(a, b *shiptest.Member) int {
		return ship.CompareCandidates(a.Config().Node, b.Config().Node, w)
	})
}
