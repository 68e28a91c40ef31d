package ship_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/copies"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb"
)

func TestAnUploadAfterALossKeepsTheVoteOfAMemberThatMerges(t *testing.T) {
	shiptest.WithAndWithout(t, "a merge", func(t *testing.T, merges bool) {
		withOneConflict(t, 2, 0, 0, func(t *testing.T, c *shiptest.Cluster) {
			requireMajorityUploaded(c, t)
			c.Nodes[0].Learn(t, c.Lose(t, 0))
			c.Fault = func(call, _ string) error {
				if call == "open" && merges {
					merges = false
					c.Nodes[1].MustMerge(t, 0, 4*shiptest.Hour, true)
				}
				return nil
			}
			c.Run(t, 3*time.Minute)
			require.NotContains(t, uploaded(c, t), `"m"} 9`)
			require.Contains(t, uploaded(c, t), `"m"} 5`)
		})
	})
}

func TestAShippedPartIsNotUploadedAgainWithoutItsVotes(t *testing.T) {
	shiptest.WithAndWithout(t, "a restart", func(t *testing.T, restarts bool) {
		withOneConflict(t, 2, 0, 0, func(t *testing.T, c *shiptest.Cluster) {
			n, builder := c.Nodes[0], c.Nodes[1]
			n.MustMerge(t, 0, 4*shiptest.Hour, false)
			builder.Bucket.Refuse = shiptest.RefuseBlocks(func() error {
				if builder.Bucket.Count(layout.MetaName) > 0 {
					return errors.New("bucket is down")
				}
				return nil
			})
			uploads, err := builder.Sync(t.Context())
			require.Error(t, err)
			require.Equal(t, 1, uploads)
			time.Sleep(copies.KeepAfterUpload)
			for _, other := range c.Nodes[1:] { // the first window passes the retention
				blocks, err := tsdb.BlocksWithin(other.Src.Dir, 0, 0)
				require.NoError(t, err)
				require.True(t, retention{other.Config().Ledger, time.Now}.mayDelete("a", 1, blocks[0].ULID))
				require.NoError(t, os.RemoveAll(blocks[0].Dir))
			}
			if restarts {
				cfg := *n.Config()
				require.NoError(t, cfg.Ledger.Close())
				cfg.Ledger, err = ship.OpenLedger(filepath.Dir(cfg.Ledger.Path()))
				require.NoError(t, err)
				n.Shipper = ship.New(cfg)
			}
			builder.Bucket.Refuse = nil
			requireMajorityUploaded(c, t)
		})
	})
}

// fillDisk fails all writes, by a file in place of the directory.
func fillDisk(n *shiptest.Member) {
	n.Config().CheckSpace = func(int64) error {
		return errors.Join(errors.New("disk is full"), os.RemoveAll(n.ScratchDir()), os.WriteFile(n.ScratchDir(), nil, 0o600))
	}
}

// A packed block needs space for a plain copy of the window.
func TestALostWindowOfPackedBlocksIsUploadedOnceTheReserveIsFree(t *testing.T) {
	withOneConflict(t, 2, 0, -1, func(t *testing.T, c *shiptest.Cluster) {
		requireMajorityUploaded(c, t)
		loss := c.Lose(t, 2*shiptest.Hour)
		for _, n := range c.Nodes {
			n.MustMerge(t, 0, 4*shiptest.Hour, true)
			n.Learn(t, loss)
			fillDisk(n)
		}
		c.Run(t, 30*time.Minute)
		time.Sleep(24 * time.Hour)
		c.Run(t, 15*time.Minute)
		require.Equal(t, []int{1, 1, 1}, c.Pending(t))

		for _, n := range c.Nodes {
			require.NoError(t, os.RemoveAll(n.ScratchDir()))
			n.Config().CheckSpace = func(int64) error { return errors.New("only the reserve is free") }
		}
		c.Run(t, 30*time.Minute)
		require.Equal(t, []int{0, 0, 0}, c.Pending(t))
		blocks, err := tsdb.BlocksWithin(c.Root(), 2*shiptest.Hour, 2*shiptest.Hour)
		require.NoError(t, err)
		require.NotEmpty(t, blocks)
	})
}

func TestALostWindowIsUploadedFromFullDisks(t *testing.T) {
	shiptest.WithAndWithout(t, "merges", func(t *testing.T, merges bool) {
		withOneConflict(t, 2, 0, -1, func(t *testing.T, c *shiptest.Cluster) { // no node is in the minority
			requireMajorityUploaded(c, t)
			loss := c.Lose(t, 2*shiptest.Hour)
			for _, n := range c.Nodes {
				if merges {
					n.MergesPlain = true
					n.MustMerge(t, 0, 4*shiptest.Hour, true)
				}
				n.Learn(t, loss)
				fillDisk(n)
			}
			c.Run(t, 30*time.Minute)
			time.Sleep(24 * time.Hour)
			c.Run(t, 15*time.Minute)
			require.Equal(t, []int{0, 0, 0}, c.Pending(t))
			blocks, err := tsdb.BlocksWithin(c.Root(), 2*shiptest.Hour, 2*shiptest.Hour)
			require.NoError(t, err)
			require.NotEmpty(t, blocks)
		})
	})
}

func TestMembersThatLearnOfALossLaterDoNotRepeatItsUpload(t *testing.T) {
	shiptest.WithShippedWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		loss := c.Lose(t, 2*shiptest.Hour)
		time.Sleep(time.Second)
		for _, n := range c.Nodes {
			n.Learn(t, loss)
			c.Run(t, time.Minute)
		}
		c.RequireOneCopy(t, 3, 3)
	})
}

func TestALossKeepsItsBlocksIfTheLedgerCannotBeWritten(t *testing.T) {
	shiptest.WithShippedWindows(t, func(t *testing.T, c *shiptest.Cluster) {
		n := c.Nodes[0]
		losses := map[string][]catalogue.Loss{"a": {c.Lose(t, 0), c.Lose(t, 2*shiptest.Hour)}}
		require.NoError(t, n.Config().Ledger.Close())
		require.Error(t, n.ApplyLosses(catalogue.New(catalogue.Header{Losses: losses}, nil)))
		blocks := n.Src.BlocksIn(layout.Window{MaxTime: 4 * shiptest.Hour})
		require.NotEmpty(t, blocks)
		for _, b := range blocks {
			require.False(t, n.Config().Ledger.Uploaded("a", 1, b.ULID))
		}
	})
}
