package ship_test

import (
	"context"
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

func TestABucketThatIsAddedLateGetsTheMajoritysValues(t *testing.T) {
	for _, run := range []struct {
		values []float64
		down   []int         // nodes that stop before the first has the bucket
		pause  time.Duration // between two restarts
	}{
		{[]float64{9, 5, 5}, nil, 48 * time.Hour},
		{[]float64{5, 9, 5}, nil, 0},
		{[]float64{9, 5, 5}, []int{1}, 0},
		{[]float64{9, 5, 5}, []int{1, 2}, 0},
	} {
		t.Run(fmt.Sprint(run), func(t *testing.T) {
			shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
				for i, v := range run.values {
					contest(c.Nodes[i], t, mint, "m", v)
				}
				addBucket := c.WithoutBucket(t)
				time.Sleep(12 * 24 * time.Hour)
				for _, i := range run.down {
					c.Nodes[i].Down = true
				}
				for i := range c.Nodes {
					addBucket(i)
					time.Sleep(run.pause)
					c.Run(t, 15*time.Minute)
					if run.down == nil {
						require.Zero(t, c.Pending(t)[i], "running members delay no upload")
					}
				}
				requireMajorityValue(c, t)
				require.Equal(t, make([]int, len(c.Nodes)), c.Pending(t))
			})
		})
	}
}

func TestTheWaitForVotesEndsADayAfterTheBucketWasAdded(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, _ int64) {
		addBucket := c.WithoutBucket(t)
		time.Sleep(12 * 24 * time.Hour)
		for i, n := range c.Nodes {
			addBucket(i)
			n.Down = i > 0
		}
		for _, pending := range []int{1, 0} {
			time.Sleep(13 * time.Hour)
			addBucket(0) // a restart does not extend the wait
			c.Run(t, time.Minute)
			require.Equal(t, pending, c.Pending(t)[0])
		}
	})
}

func TestABlockThatTheVoteCouldNotReadIsNotMerged(t *testing.T) {
	for name, run := range map[string]struct{ minority, votes int }{"the builder's": {0, 1}, "a member's": {1, 1}, "several votes": {0, 4}} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				c, mint := shiptest.NewCluster(t, t.TempDir(), 5), time.Now().Truncate(2*time.Hour).UnixMilli()
				time.Sleep(3 * time.Hour)
				c.Replicate(t, mint)
				n := c.Nodes[run.minority]
				agreed := filepath.Base(shiptest.OnlyBlock(t, n.Src.Dir))
				contest(n, t, mint, "m", 9)
				contest(c.Nodes[2], t, mint, "m", 5)
				contest(c.Nodes[3], t, mint, "m", 5)
				failures := 2 * run.votes // open tries twice
				n.Config().Check = func(_ context.Context, _ layout.Source, id ulid.ULID) error {
					if id.String() == agreed || failures == 0 {
						return nil
					}
					failures--
					return syscall.EMFILE
				}
				addBucket := c.WithoutBucket(t)
				time.Sleep(12 * 24 * time.Hour)
				addBucket(0)
				addBucket(1)
				c.Nodes[1].Idle = true
				c.Run(t, 15*time.Minute)
				require.Zero(t, failures)
				require.NotContains(t, uploaded(c, t), `"m"} 9`)
				for i := range c.Nodes {
					addBucket(i)
				}
				c.Run(t, 45*time.Minute)
				requireMajorityValue(c, t)
			})
		})
	}
}
