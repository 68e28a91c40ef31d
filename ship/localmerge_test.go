package ship_test

import (
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/copies"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb"
)

// mergeDifferently leaves the nodes with one, two and three blocks, and returns the first node's block.
func mergeDifferently(c *shiptest.Cluster, t *testing.T, hasBucket bool) ulid.ULID {
	id, err := c.Nodes[0].MergeLocally(t, 0, 6*shiptest.Hour, hasBucket)
	require.NoError(t, err)
	_, err = c.Nodes[1].MergeLocally(t, 2*shiptest.Hour, 6*shiptest.Hour, hasBucket)
	require.NoError(t, err)
	return id
}

func TestALaterBucketGetsOneCopyOfMergedBlocks(t *testing.T) {
	shiptest.WithOldWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		mergeDifferently(c, t, false)
		c.Run(t, 20*time.Minute)
		require.Equal(t, []int{0, 0, 0}, c.Pending(t))
		require.Equal(t, 3*shiptest.ClusterSeries*shiptest.Samples, shiptest.SamplesIn(t, c.Root()))
	})
}

func TestAMergedBlockInheritsTheStateOfItsInputs(t *testing.T) {
	shiptest.WithOldWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		n := c.Nodes[0]
		_, err := n.MergeLocally(t, 0, 6*shiptest.Hour, true)
		require.ErrorIs(t, err, tsdb.ErrMergeDeferred, "the inputs are waiting")
		c.Run(t, 20*time.Minute)
		id := mergeDifferently(c, t, true)
		require.False(t, retention{n.Config().Ledger, time.Now}.mayDelete("a", 1, id))
		c.Run(t, copies.KeepAfterUpload)
		require.True(t, retention{n.Config().Ledger, time.Now}.mayDelete("a", 1, id))
		c.RequireOneCopy(t, 3, 3)
		c.Nodes[2].Learn(t, c.Lose(t, 0))
		_, err = c.Nodes[2].MergeLocally(t, 0, 6*shiptest.Hour, true)
		require.ErrorIs(t, err, tsdb.ErrMergeDeferred, "an input is lost")
	})
}

func TestOnlyTheLostWindowOfMergedBlocksIsUploadedAgain(t *testing.T) {
	shiptest.WithOldWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		c.Run(t, 20*time.Minute)
		mergeDifferently(c, t, true)
		for _, informed := range [][]*shiptest.Member{c.Nodes, c.Nodes[:1], c.Nodes[2:]} {
			loss := c.Lose(t, 2*shiptest.Hour)
			for _, n := range informed {
				n.Learn(t, loss)
			}
			c.Run(t, 3*time.Minute)
			c.RequireOneCopy(t, 3, 3)
		}
	})
}

func TestTheUploadOfOnePartOfAMergedBlockHidesNoOtherLoss(t *testing.T) {
	shiptest.WithOldWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		c.Run(t, 20*time.Minute)
		n, id := c.Nodes[0], mergeDifferently(c, t, true)
		first, second, third := c.Lose(t, 0), c.Lose(t, 2*shiptest.Hour), c.Lose(t, 4*shiptest.Hour)
		n.Learn(t, first)
		n.Learn(t, first, second)
		require.NoError(t, n.MarkShipped(ship.Notice{layout.Window{Tenant: "a", Incarnation: 1, MinTime: 0, MaxTime: 2 * shiptest.Hour}, n.BucketID(), []ulid.ULID{id}, nil}))
		time.Sleep(time.Minute)
		c.Run(t, 3*time.Minute)
		c.RequireOneCopy(t, 2, 2)
		n.Learn(t, third)
		c.Run(t, 3*time.Minute)
		c.RequireOneCopy(t, 3, 3)
	})
}

func TestABuildStartsAgainIfItsInputsAreMerged(t *testing.T) {
	shiptest.WithOldWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		c.Nodes[0].Down = true
		c.Run(t, 20*time.Minute)
		c.Nodes[0].Down, c.Nodes[1].Idle, c.Nodes[2].Idle = false, true, true
		unmerged := slices.Clone(c.Nodes[1:])
		c.Fault = func(call, _ string) error {
			for ; call == "open" && len(unmerged) > 0; unmerged = unmerged[1:] {
				_, err := unmerged[0].MergeLocally(t, 0, 6*shiptest.Hour, true)
				require.NoError(t, err)
			}
			return nil
		}
		c.Run(t, 3*time.Minute)
		require.Empty(t, unmerged)
		c.RequireOneCopy(t, 3, 3)
	})
}
