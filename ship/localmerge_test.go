package ship

import (
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/concat"
)

// mergeLocally joins the node's blocks in [mint, maxt), as its TSDB does with or without a bucket.
func (m *member) mergeLocally(t *testing.T, mint, maxt int64, hasBucket bool) (ulid.ULID, error) {
	blocks, err := tsdb.BlocksWithin(m.src.Dir, mint, maxt-1)
	require.NoError(t, err)
	var inputs []concat.Input
	for _, b := range blocks {
		in, err := concat.Read(b.Dir)
		require.NoError(t, err)
		inputs = append(inputs, in)
	}
	group := concat.Plan(inputs, concat.Limits{Bytes: math.MaxInt64, HeapBytes: math.MaxInt64})[0]
	id := group.NewID()
	install := func() error {
		_, err := group.Write(t.Context(), filepath.Join(m.src.Dir, id.String()), 1<<20, func() error { return nil })
		for _, in := range group {
			require.NoError(t, os.RemoveAll(in.Dir))
		}
		return err
	}
	if !hasBucket {
		return id, install()
	}
	return id, m.InheritUploads(t.Context(), m.src.key(), group.IDs(), id, install)
}

// withOldWindows runs a test on three nodes that have three windows from time 0 on.
func withOldWindows(t *testing.T, test func(*testing.T, *cluster)) {
	testkit.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, t.TempDir(), 3)
		for i := range int64(3) {
			c.replicate(t, i*2*hour)
		}
		test(t, c)
	})
}

// mergeDifferently leaves the nodes with one, two and three blocks, and returns the first node's block.
func (c *cluster) mergeDifferently(t *testing.T, hasBucket bool) ulid.ULID {
	id, err := c.nodes[0].mergeLocally(t, 0, 6*hour, hasBucket)
	require.NoError(t, err)
	_, err = c.nodes[1].mergeLocally(t, 2*hour, 6*hour, hasBucket)
	require.NoError(t, err)
	return id
}

// lose deletes a window's block from the bucket.
func (c *cluster) lose(t *testing.T, mint int64) catalogue.Loss {
	blocks, err := tsdb.BlocksWithin(c.root(), mint, mint)
	require.NoError(t, err)
	require.NoError(t, os.RemoveAll(blocks[0].Dir))
	time.Sleep(time.Second)
	return catalogue.Loss{Block: catalogue.Block{Owner: 1, MinTime: mint, MaxTime: blocks[0].MaxTime}, NoticedMs: time.Now().UnixMilli()}
}

func (m *member) learn(t *testing.T, losses ...catalogue.Loss) {
	require.NoError(t, m.applyLosses(catalogue.New(catalogue.Header{Losses: map[string][]catalogue.Loss{"a": losses}}, nil)))
}

func TestALaterBucketGetsOneCopyOfMergedBlocks(t *testing.T) {
	withOldWindows(t, func(t *testing.T, c *cluster) {
		c.mergeDifferently(t, false)
		c.run(t, 20*time.Minute)
		require.Equal(t, []int{0, 0, 0}, c.pending(t))
		require.Equal(t, 3*clusterSeries*samples, samplesIn(t, c.root()))
	})
}

func TestAMergedBlockInheritsTheStateOfItsInputs(t *testing.T) {
	withOldWindows(t, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		_, err := n.mergeLocally(t, 0, 6*hour, true)
		require.ErrorIs(t, err, tsdb.ErrMergeDeferred, "the inputs are waiting")
		c.run(t, 20*time.Minute)
		id := c.mergeDifferently(t, true)
		require.False(t, DelayedLedger{Ledger: n.cfg.Ledger}.Safe("a", 1, id))
		c.run(t, keepAfterUpload)
		require.True(t, DelayedLedger{Ledger: n.cfg.Ledger}.Safe("a", 1, id))
		c.requireOneCopy(t, 3, 3)
		c.nodes[2].learn(t, c.lose(t, 0))
		_, err = c.nodes[2].mergeLocally(t, 0, 6*hour, true)
		require.ErrorIs(t, err, tsdb.ErrMergeDeferred, "an input is lost")
	})
}

func TestOnlyTheLostWindowOfMergedBlocksIsUploadedAgain(t *testing.T) {
	withOldWindows(t, func(t *testing.T, c *cluster) {
		c.run(t, 20*time.Minute)
		c.mergeDifferently(t, true)
		for _, informed := range [][]*member{c.nodes, c.nodes[:1], c.nodes[2:]} {
			loss := c.lose(t, 2*hour)
			for _, n := range informed {
				n.learn(t, loss)
			}
			c.run(t, 3*time.Minute)
			c.requireOneCopy(t, 3, 3)
		}
	})
}

func TestTheUploadOfOnePartOfAMergedBlockHidesNoOtherLoss(t *testing.T) {
	withOldWindows(t, func(t *testing.T, c *cluster) {
		c.run(t, 20*time.Minute)
		n, id := c.nodes[0], c.mergeDifferently(t, true)
		first, second, third := c.lose(t, 0), c.lose(t, 2*hour), c.lose(t, 4*hour)
		n.learn(t, first)
		n.learn(t, first, second)
		require.NoError(t, n.MarkShipped(Notice{Window{"a", 1, 0, 2 * hour}, n.bucketID(), []ulid.ULID{id}, nil}))
		time.Sleep(time.Minute)
		c.run(t, 3*time.Minute)
		c.requireOneCopy(t, 2, 2)
		n.learn(t, third)
		c.run(t, 3*time.Minute)
		c.requireOneCopy(t, 3, 3)
	})
}

func TestABuildStartsAgainIfItsInputsAreMerged(t *testing.T) {
	withOldWindows(t, func(t *testing.T, c *cluster) {
		c.nodes[0].down = true
		c.run(t, 20*time.Minute)
		c.nodes[0].down, c.nodes[1].idle, c.nodes[2].idle = false, true, true
		unmerged := slices.Clone(c.nodes[1:])
		c.fault = func(call, _ string) error {
			for ; call == "open" && len(unmerged) > 0; unmerged = unmerged[1:] {
				_, err := unmerged[0].mergeLocally(t, 0, 6*hour, true)
				require.NoError(t, err)
			}
			return nil
		}
		c.run(t, 3*time.Minute)
		require.Empty(t, unmerged)
		c.requireOneCopy(t, 3, 3)
	})
}
