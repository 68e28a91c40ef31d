package ship

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
)

// withAndWithout runs a test without and with a condition that must not change its result.
func withAndWithout(t *testing.T, condition string, test func(t *testing.T, holds bool)) {
	t.Run("without "+condition, func(t *testing.T) { test(t, false) })
	t.Run("with "+condition, func(t *testing.T) { test(t, true) })
}

// withShippedWindows is like withOldWindows, but uploads the windows first, and runs with and without merged blocks.
func withShippedWindows(t *testing.T, test func(*testing.T, *cluster)) {
	withAndWithout(t, "merges", func(t *testing.T, merges bool) {
		withOldWindows(t, func(t *testing.T, c *cluster) {
			c.run(t, 20*time.Minute)
			if merges {
				for _, n := range c.nodes {
					n.mustMerge(t, 0, 6*hour, true)
				}
			}
			test(t, c)
		})
	})
}

func TestAnUploadAfterALossKeepsTheVoteOfAMemberThatMerges(t *testing.T) {
	withAndWithout(t, "a merge", func(t *testing.T, merges bool) {
		withOneConflict(t, 2, 0, 0, func(t *testing.T, c *cluster) {
			c.requireMajorityUploaded(t)
			c.nodes[0].learn(t, c.lose(t, 0))
			c.fault = func(call, _ string) error {
				if call == "open" && merges {
					merges = false
					c.nodes[1].mustMerge(t, 0, 4*hour, true)
				}
				return nil
			}
			c.run(t, 3*time.Minute)
			require.NotContains(t, c.uploaded(t), `"m"} 9`)
			require.Contains(t, c.uploaded(t), `"m"} 5`)
		})
	})
}

func TestAShippedPartIsNotUploadedAgainWithoutItsVotes(t *testing.T) {
	withAndWithout(t, "a restart", func(t *testing.T, restarts bool) {
		withOneConflict(t, 2, 0, 0, func(t *testing.T, c *cluster) {
			n, builder := c.nodes[0], c.nodes[1]
			n.mustMerge(t, 0, 4*hour, false)
			builder.bucket.refuse = refuseBlocks(func() error {
				if builder.bucket.count(metaName) > 0 {
					return errors.New("bucket is down")
				}
				return nil
			})
			uploads, err := builder.Sync(t.Context())
			require.Error(t, err)
			require.Equal(t, 1, uploads)
			time.Sleep(keepAfterUpload)
			for _, other := range c.nodes[1:] { // the first window passes the retention
				blocks, err := tsdb.BlocksWithin(other.src.Dir, 0, 0)
				require.NoError(t, err)
				require.True(t, DelayedLedger{Ledger: other.cfg.Ledger}.Safe("a", 1, blocks[0].ULID))
				require.NoError(t, os.RemoveAll(blocks[0].Dir))
			}
			if restarts {
				cfg := n.cfg
				require.NoError(t, cfg.Ledger.Close())
				cfg.Ledger, err = OpenLedger(filepath.Dir(cfg.Ledger.path))
				require.NoError(t, err)
				n.Shipper = New(cfg)
			}
			builder.bucket.refuse = nil
			c.requireMajorityUploaded(t)
		})
	})
}

func TestALostWindowIsUploadedFromFullDisks(t *testing.T) {
	withAndWithout(t, "merges", func(t *testing.T, merges bool) {
		withOneConflict(t, 2, 0, -1, func(t *testing.T, c *cluster) { // no node is in the minority
			c.requireMajorityUploaded(t)
			loss := c.lose(t, 2*hour)
			for _, n := range c.nodes {
				if merges {
					n.mustMerge(t, 0, 4*hour, true)
				}
				n.learn(t, loss)
				n.cfg.CheckSpace = func(int64) error { // a file in place of the directory fails all writes
					return errors.Join(errors.New("disk is full"), os.RemoveAll(n.scratchDir()), os.WriteFile(n.scratchDir(), nil, 0o600))
				}
			}
			c.run(t, 30*time.Minute)
			time.Sleep(24 * time.Hour)
			c.run(t, 15*time.Minute)
			require.Equal(t, []int{0, 0, 0}, c.pending(t))
			blocks, err := tsdb.BlocksWithin(c.root(), 2*hour, 2*hour)
			require.NoError(t, err)
			require.NotEmpty(t, blocks)
		})
	})
}

// listing returns the bucket's blocks as a catalogue has them.
func (c *cluster) listing(t *testing.T) (blocks []catalogue.Block) {
	for _, id := range blocksOf(t, c.root()) {
		text, err := os.ReadFile(filepath.Join(c.root(), id.String(), metaName))
		require.NoError(t, err)
		m, err := catalogue.ParseMeta(text, id, catalogue.Labels{})
		require.NoError(t, err)
		m.Owner = 1
		blocks = append(blocks, m.Block)
	}
	return blocks
}

func TestTheAuditRecognizesTheUploadOfAdjacentLostWindows(t *testing.T) {
	withShippedWindows(t, func(t *testing.T, c *cluster) {
		// As for samples past the retention, the audit cannot assume that the nodes had all samples.
		report := &UploadReport{}
		var losses []catalogue.Loss
		for _, b := range slices.DeleteFunc(c.listing(t), func(b catalogue.Block) bool { return b.MinTime >= 4*hour }) {
			losses = append(losses, catalogue.Loss{Block: b, NoticedMs: c.lose(t, b.MinTime).NoticedMs})
			report.Lacks = append(report.Lacks, b.ID)
		}
		require.Len(t, losses, 2)
		for _, n := range c.nodes {
			n.learn(t, losses...)
		}
		c.run(t, 5*time.Minute)
		require.Equal(t, 3*clusterSeries*samples, samplesIn(t, c.root()))
		audit := tenantAudit{
			Audit:  &Audit{Members: map[string]*UploadReport{"n1": report}},
			tenant: &clusterpb.Tenant{Incarnation: 1},
			blocks: c.listing(t),
		}
		for _, l := range losses {
			require.True(t, audit.isUploadedAgain(&l), "the loss stays, although the bucket has all samples")
		}
	})
}

func TestMembersThatLearnOfALossLaterDoNotRepeatItsUpload(t *testing.T) {
	withShippedWindows(t, func(t *testing.T, c *cluster) {
		loss := c.lose(t, 2*hour)
		time.Sleep(time.Second)
		for _, n := range c.nodes {
			n.learn(t, loss)
			c.run(t, time.Minute)
		}
		c.requireOneCopy(t, 3, 3)
	})
}

func TestALossKeepsItsBlocksIfTheLedgerCannotBeWritten(t *testing.T) {
	withShippedWindows(t, func(t *testing.T, c *cluster) {
		n := c.nodes[0]
		losses := map[string][]catalogue.Loss{"a": {c.lose(t, 0), c.lose(t, 2*hour)}}
		require.NoError(t, n.cfg.Ledger.Close())
		require.Error(t, n.applyLosses(catalogue.New(catalogue.Header{Losses: losses}, nil)))
		blocks := n.src.blocksIn(Window{MaxTime: 4 * hour})
		require.NotEmpty(t, blocks)
		for _, b := range blocks {
			require.False(t, n.cfg.Ledger.Safe("a", 1, b.ULID))
		}
	})
}
