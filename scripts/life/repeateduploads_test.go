package life

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// TestRepeatedUploadsAreMergedOnlyAfterTheTimeToReturn shows why checkWindows groups blocks by their former buckets.
// Each of two mistaken buckets leaves its own block in a window, beside the original uploads, for catalogue.ReturnMs.
func TestRepeatedUploadsAreMergedOnlyAfterTheTimeToReturn(t *testing.T) {
	s := stretched
	s.history, s.deleteDelay = state.HistoryManage, shortDeleteDelay
	simulate(t, s, 3, func(c *cluster) {
		kept := c.createTenant("kept", "default", "all", longestRetention)
		c.sleep(4 * time.Hour)
		for range 2 {
			c.restartAll(c.t.TempDir(), 0)
			c.restartAll(c.bucket(), 0)
		}
		kept.stop()
		// The first window of two days closes. The last uploads join it a day later. After one more day, any merge is overdue.
		for _, pause := range []time.Duration{2 * day, day, day + maxOverdue} {
			c.restartAll(c.bucket(), pause)
			c.await("no compaction is overdue", blockTimeout, c.checkCompacted)
		}

		apart, err := c.liveBlocks(kept)
		require.NoError(c.t, err)
		var formerBuckets []catalogue.Buckets
		for i := range apart {
			formerBuckets = append(formerBuckets, apart[i].AlsoIn)
			apart[i].AlsoIn = ""
		}
		slices.Sort(formerBuckets)
		require.GreaterOrEqual(c.t, len(slices.Compact(formerBuckets)), 3)
		require.ErrorContains(c.t, checkWindows(apart), "have been due since", "a check that ignores the former buckets")

		c.restartAll(c.bucket(), time.Duration(catalogue.ReturnMs)*time.Millisecond)
		c.await("the tenant has one block", blockTimeout, func() error {
			blocks, err := c.liveBlocks(kept)
			if err == nil && len(blocks) != 1 {
				return fmt.Errorf("it has %d", len(blocks))
			}
			return err
		})
	})
}

// restartAll stops all nodes, starts them with a bucket after a pause, and waits until they have listed it.
// A pause of days takes almost no CPU time.
func (c *cluster) restartAll(bucketDir string, pause time.Duration) {
	for _, n := range c.nodes {
		c.stop(n)
	}
	c.sleep(pause)
	for _, n := range c.nodes {
		n.cfg.Bucket = bucketIn(bucketDir)
		c.start(n)
	}
	c.sleep(2 * listingTimeout)
}

// liveBlocks returns a copy of a tenant's unmarked blocks in the catalogue.
func (c *cluster) liveBlocks(t *tenant) ([]catalogue.Block, error) {
	listed, err := c.nodes[0].run.Bucket.Catalogue.Current("")
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(listed.Of(t.name)), func(b catalogue.Block) bool { return b.Marked }), nil
}
