package ship_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// withOneConflict runs a test on three nodes with one block per window. In the contested window, the series m has the
// value 9 on the minority node, and 5 on the others.
func withOneConflict(t *testing.T, windows, contested int64, minority int, test func(*testing.T, *shiptest.Cluster)) {
	testkit.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c := shiptest.NewCluster(t, t.TempDir(), 3)
		for w := range windows {
			for i, n := range c.Nodes {
				switch {
				case w != contested:
					contest(n, t, w*2*shiptest.Hour, "up", 1)
				case i == minority:
					contest(n, t, w*2*shiptest.Hour, "m", 9)
				default:
					contest(n, t, w*2*shiptest.Hour, "m", 5)
				}
			}
			time.Sleep(time.Second)
		}
		test(t, c)
	})
}

// mergeStaggered ends the first node's block inside the others' blocks, as the size limits do.
func mergeStaggered(c *shiptest.Cluster, t *testing.T, hasBucket bool) {
	c.Nodes[0].MustMerge(t, 0, 6*shiptest.Hour, hasBucket)
	for _, n := range c.Nodes[1:] {
		n.MustMerge(t, 0, 4*shiptest.Hour, hasBucket)
		n.MustMerge(t, 4*shiptest.Hour, 8*shiptest.Hour, hasBucket)
	}
}

func requireMajorityUploaded(c *shiptest.Cluster, t *testing.T) {
	t.Helper()
	time.Sleep(20 * time.Minute)
	for _, n := range c.Nodes { // all nodes offer their windows before one builds
		n.ListAll(t.Context(), false)
	}
	c.Run(t, 5*time.Minute)
	require.Equal(t, []int{0, 0, 0}, c.Pending(t))
	require.Contains(t, uploaded(c, t), `"m"} 5`)
	require.NotContains(t, uploaded(c, t), `"m"} 9`)
}

func TestALaterBucketGetsTheMajorityValueOfStaggeredBlocks(t *testing.T) {
	withOneConflict(t, 4, 2, 0, func(t *testing.T, c *shiptest.Cluster) {
		mergeStaggered(c, t, false)
		requireMajorityUploaded(c, t)
	})
}

func TestALostCompactedBlockReturnsWithTheMajorityValueOfStaggeredBlocks(t *testing.T) {
	withOneConflict(t, 4, 2, 0, func(t *testing.T, c *shiptest.Cluster) {
		requireMajorityUploaded(c, t)
		mergeStaggered(c, t, true)
		for _, id := range shiptest.BlocksOf(t, c.Root()) {
			require.NoError(t, os.RemoveAll(filepath.Join(c.Root(), id.String())))
		}
		for _, n := range c.Nodes {
			n.Learn(t, catalogue.Loss{Block: catalogue.Block{Owner: 1, MaxTime: 8 * shiptest.Hour, Compacted: true}, NoticedMs: time.Now().UnixMilli()})
		}
		requireMajorityUploaded(c, t)
	})
}

func TestADrainingNodeCountsTheVotesOfLongerWaitingBlocks(t *testing.T) {
	withOneConflict(t, 2, 1, 0, func(t *testing.T, c *shiptest.Cluster) {
		for _, n := range c.Nodes[1:] {
			n.MustMerge(t, 0, 4*shiptest.Hour, false)
		}
		_, err := c.Nodes[0].Sync(t.Context())
		require.NoError(t, err)
		requireMajorityUploaded(c, t)
	})
}

func TestALongWindowCountsTheVotesOfAllUnmergedBlocks(t *testing.T) {
	const windows = ship.MaxHeld + 1
	withOneConflict(t, windows, windows-1, 0, func(t *testing.T, c *shiptest.Cluster) {
		for c.Pending(t)[0] > 1 {
			c.Nodes[0].MustMerge(t, 0, windows*2*shiptest.Hour, false)
		}
		requireMajorityUploaded(c, t)
	})
}

func TestAMergedBlockIsKeptForTheFirstLossOfEachWindow(t *testing.T) {
	shiptest.WithOldWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		c.Run(t, 20*time.Minute)
		n, id := c.Nodes[0], mergeDifferently(c, t, true)
		n.Learn(t, c.Lose(t, 0))
		c.Run(t, 3*time.Minute)
		c.RequireOneCopy(t, 3, 3)
		n.Learn(t, c.Lose(t, 4*shiptest.Hour))
		require.False(t, retention{n.Config().Ledger, time.Now}.mayDelete("a", 1, id), "retention may delete samples that the bucket lacks")
		c.Run(t, 3*time.Minute)
		n.Learn(t, c.Lose(t, 0))
		require.True(t, retention{n.Config().Ledger, time.Now}.mayDelete("a", 1, id), "repeated losses must not fill the disk")
		n.Learn(t, c.Lose(t, 2*shiptest.Hour))
		require.False(t, retention{n.Config().Ledger, time.Now}.mayDelete("a", 1, id))
	})
}

func TestTheWindowsBetweenTwoLossesAreNotUploadedAgain(t *testing.T) {
	shiptest.WithOldWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		c.Run(t, 20*time.Minute)
		mergeDifferently(c, t, true)
		c.Nodes[0].Learn(t, c.Lose(t, 0), c.Lose(t, 4*shiptest.Hour))
		c.Run(t, 5*time.Minute)
		c.RequireOneCopy(t, 3, 3)
	})
}

func TestTheEndOfALossDoesNotRepeatTheUploadForAnOlderLoss(t *testing.T) {
	shiptest.WithOldWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		c.Run(t, 20*time.Minute)
		mergeDifferently(c, t, true)
		older, newer := c.Lose(t, 0), c.Lose(t, 2*shiptest.Hour)
		c.Nodes[0].Learn(t, older, newer)
		c.Run(t, 3*time.Minute)
		require.Equal(t, []int{0, 0, 0}, c.Pending(t))
		c.Nodes[0].Learn(t, older)
		require.Equal(t, []int{0, 0, 0}, c.Pending(t))
	})
}

func TestALongWindowCountsTheVotesOfAllShippedBlocks(t *testing.T) {
	const windows = ship.MaxHeld + 1
	withOneConflict(t, windows, windows-1, 0, func(t *testing.T, c *shiptest.Cluster) {
		for c.Pending(t)[0] > 1 {
			c.Nodes[0].MustMerge(t, 0, windows*2*shiptest.Hour, false)
		}
		c.Nodes[0].Down = true
		_, err := c.Nodes[1].Sync(t.Context())
		require.NoError(t, err)
		c.Nodes[0].Down = false
		requireMajorityUploaded(c, t)
		require.Len(t, shiptest.BlocksOf(t, c.Root()), windows)
	})
}

func TestALongBlockIsShippedOnlyWithItsLastPart(t *testing.T) {
	dir, b := t.TempDir(), blockdir.Block{}
	b.ULID = ulid.Make()
	b.MaxTime = 6 * shiptest.Hour
	l, err := ship.OpenLedger(dir)
	require.NoError(t, err)
	defer l.Close()
	for _, mint := range []int64{2 * shiptest.Hour, 0, 4 * shiptest.Hour} {
		require.False(t, l.Uploaded("a", 1, b.ULID))
		require.NoError(t, l.Rewrite())
		require.NoError(t, l.MarkPartShipped(layout.Window{Tenant: "a", Incarnation: 1, MinTime: mint, MaxTime: mint + 2*shiptest.Hour}, b, time.Now()))
	}
	require.True(t, l.Uploaded("a", 1, b.ULID))
}
