package ship

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// withOneConflict runs a test on three nodes with one block per window. In the contested window, the series m has the
// value 9 on the minority node, and 5 on the others.
func withOneConflict(t *testing.T, windows, contested int64, minority int, test func(*testing.T, *cluster)) {
	testkit.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, t.TempDir(), 3)
		for w := range windows {
			for i, n := range c.nodes {
				switch {
				case w != contested:
					n.contest(t, w*2*hour, "up", 1)
				case i == minority:
					n.contest(t, w*2*hour, "m", 9)
				default:
					n.contest(t, w*2*hour, "m", 5)
				}
			}
			time.Sleep(time.Second)
		}
		test(t, c)
	})
}

func (m *member) mustMerge(t *testing.T, mint, maxt int64, hasBucket bool) {
	_, err := m.mergeLocally(t, mint, maxt, hasBucket)
	require.NoError(t, err)
}

// mergeStaggered ends the first node's block inside the others' blocks, as the size limits do.
func (c *cluster) mergeStaggered(t *testing.T, hasBucket bool) {
	c.nodes[0].mustMerge(t, 0, 6*hour, hasBucket)
	for _, n := range c.nodes[1:] {
		n.mustMerge(t, 0, 4*hour, hasBucket)
		n.mustMerge(t, 4*hour, 8*hour, hasBucket)
	}
}

func (c *cluster) requireMajorityUploaded(t *testing.T) {
	t.Helper()
	time.Sleep(20 * time.Minute)
	for _, n := range c.nodes { // all nodes offer their windows before one builds
		n.listAll(t.Context(), false)
	}
	c.run(t, 5*time.Minute)
	require.Equal(t, []int{0, 0, 0}, c.pending(t))
	require.Contains(t, c.uploaded(t), `"m"} 5`)
	require.NotContains(t, c.uploaded(t), `"m"} 9`)
}

func TestALaterBucketGetsTheMajorityValueOfStaggeredBlocks(t *testing.T) {
	withOneConflict(t, 4, 2, 0, func(t *testing.T, c *cluster) {
		c.mergeStaggered(t, false)
		c.requireMajorityUploaded(t)
	})
}

func TestALostCompactedBlockReturnsWithTheMajorityValueOfStaggeredBlocks(t *testing.T) {
	withOneConflict(t, 4, 2, 0, func(t *testing.T, c *cluster) {
		c.requireMajorityUploaded(t)
		c.mergeStaggered(t, true)
		for _, id := range blocksOf(t, c.root()) {
			require.NoError(t, os.RemoveAll(filepath.Join(c.root(), id.String())))
		}
		for _, n := range c.nodes {
			n.learn(t, catalogue.Loss{Block: catalogue.Block{Owner: 1, MaxTime: 8 * hour, Compacted: true}, NoticedMs: time.Now().UnixMilli()})
		}
		c.requireMajorityUploaded(t)
	})
}

func TestADrainingNodeCountsTheVotesOfLongerWaitingBlocks(t *testing.T) {
	withOneConflict(t, 2, 1, 0, func(t *testing.T, c *cluster) {
		for _, n := range c.nodes[1:] {
			n.mustMerge(t, 0, 4*hour, false)
		}
		_, err := c.nodes[0].Sync(t.Context())
		require.NoError(t, err)
		c.requireMajorityUploaded(t)
	})
}

func TestALongWindowCountsTheVotesOfAllUnmergedBlocks(t *testing.T) {
	const windows = maxHeld + 1
	withOneConflict(t, windows, windows-1, 0, func(t *testing.T, c *cluster) {
		for c.pending(t)[0] > 1 {
			c.nodes[0].mustMerge(t, 0, windows*2*hour, false)
		}
		c.requireMajorityUploaded(t)
	})
}

func TestAMergedBlockIsKeptForTheFirstLossOfEachWindow(t *testing.T) {
	withOldWindows(t, func(t *testing.T, c *cluster) {
		c.run(t, 20*time.Minute)
		n, id := c.nodes[0], c.mergeDifferently(t, true)
		n.learn(t, c.lose(t, 0))
		c.run(t, 3*time.Minute)
		c.requireOneCopy(t, 3, 3)
		n.learn(t, c.lose(t, 4*hour))
		require.False(t, DelayedLedger{Ledger: n.cfg.Ledger}.Safe("a", 1, id), "retention may delete samples that the bucket lacks")
		c.run(t, 3*time.Minute)
		n.learn(t, c.lose(t, 0))
		require.True(t, DelayedLedger{Ledger: n.cfg.Ledger}.Safe("a", 1, id), "repeated losses must not fill the disk")
		n.learn(t, c.lose(t, 2*hour))
		require.False(t, DelayedLedger{Ledger: n.cfg.Ledger}.Safe("a", 1, id))
	})
}

func TestTheWindowsBetweenTwoLossesAreNotUploadedAgain(t *testing.T) {
	withOldWindows(t, func(t *testing.T, c *cluster) {
		c.run(t, 20*time.Minute)
		c.mergeDifferently(t, true)
		c.nodes[0].learn(t, c.lose(t, 0), c.lose(t, 4*hour))
		c.run(t, 5*time.Minute)
		c.requireOneCopy(t, 3, 3)
	})
}

func TestTheEndOfALossDoesNotRepeatTheUploadForAnOlderLoss(t *testing.T) {
	withOldWindows(t, func(t *testing.T, c *cluster) {
		c.run(t, 20*time.Minute)
		c.mergeDifferently(t, true)
		older, newer := c.lose(t, 0), c.lose(t, 2*hour)
		c.nodes[0].learn(t, older, newer)
		c.run(t, 3*time.Minute)
		require.Equal(t, []int{0, 0, 0}, c.pending(t))
		c.nodes[0].learn(t, older)
		require.Equal(t, []int{0, 0, 0}, c.pending(t))
	})
}

func TestALongWindowCountsTheVotesOfAllShippedBlocks(t *testing.T) {
	const windows = maxHeld + 1
	withOneConflict(t, windows, windows-1, 0, func(t *testing.T, c *cluster) {
		for c.pending(t)[0] > 1 {
			c.nodes[0].mustMerge(t, 0, windows*2*hour, false)
		}
		c.nodes[0].down = true
		_, err := c.nodes[1].Sync(t.Context())
		require.NoError(t, err)
		c.nodes[0].down = false
		c.requireMajorityUploaded(t)
		require.Len(t, blocksOf(t, c.root()), windows)
	})
}

func TestALongBlockIsShippedOnlyWithItsLastPart(t *testing.T) {
	dir, b := t.TempDir(), blockdir.Block{}
	b.ULID = ulid.Make()
	b.MaxTime = 6 * hour
	l, err := OpenLedger(dir)
	require.NoError(t, err)
	defer l.Close()
	for _, mint := range []int64{2 * hour, 0, 4 * hour} {
		require.False(t, l.Safe("a", 1, b.ULID))
		require.NoError(t, l.rewrite())
		require.NoError(t, l.markPartShipped(Window{"a", 1, mint, mint + 2*hour}, b, time.Now()))
		lines, err := os.ReadFile(l.path)
		require.NoError(t, err)
		require.Equal(t, mint == 4*hour, strings.Contains(string(lines), `"block":"`+b.ULID.String()), "release 0.6.0 takes any such line for a shipped block")
	}
	require.True(t, l.Safe("a", 1, b.ULID))
}
