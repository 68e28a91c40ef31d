package ship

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
)

// withoutBucket turns the nodes into voters. The result restarts one of them with the bucket.
func (c *cluster) withoutBucket(t *testing.T) (addBucket func(i int)) {
	var configs []Config
	for _, n := range c.nodes {
		configs = append(configs, n.cfg)
		n.Shipper = NewVoter(Config{Node: n.cfg.Node, Sources: n.cfg.Sources})
		n.idle = true
	}
	return func(i int) {
		n, cfg := c.nodes[i], configs[i]
		monitored := Monitor(n.bucket, "muster/probe/"+cfg.Node)
		cfg.Bucket = monitored
		n.Shipper = New(cfg)
		require.NoError(t, monitored.Probe(t.Context()))
		n.idle = false
		n.down = false
	}
}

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
			withClusters(t, func(t *testing.T, c *cluster, mint int64) {
				for i, v := range run.values {
					c.nodes[i].contest(t, mint, "m", v)
				}
				addBucket := c.withoutBucket(t)
				time.Sleep(12 * 24 * time.Hour)
				for _, i := range run.down {
					c.nodes[i].down = true
				}
				for i := range c.nodes {
					addBucket(i)
					time.Sleep(run.pause)
					c.run(t, 15*time.Minute)
					if run.down == nil {
						require.Zero(t, c.pending(t)[i], "running members delay no upload")
					}
				}
				c.requireMajorityValue(t)
				require.Equal(t, make([]int, len(c.nodes)), c.pending(t))
			})
		})
	}
}

func TestTheWaitForVotesEndsADayAfterTheBucketWasAdded(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, _ int64) {
		addBucket := c.withoutBucket(t)
		time.Sleep(12 * 24 * time.Hour)
		for i, n := range c.nodes {
			addBucket(i)
			n.down = i > 0
		}
		for _, pending := range []int{1, 0} {
			time.Sleep(13 * time.Hour)
			addBucket(0) // a restart does not extend the wait
			c.run(t, time.Minute)
			require.Equal(t, pending, c.pending(t)[0])
		}
	})
}

func TestABlockThatTheVoteCouldNotReadIsNotMerged(t *testing.T) {
	for name, run := range map[string]struct{ minority, votes int }{"the builder's": {0, 1}, "a member's": {1, 1}, "several votes": {0, 4}} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				c, mint := newCluster(t, t.TempDir(), 5), time.Now().Truncate(2*time.Hour).UnixMilli()
				time.Sleep(3 * time.Hour)
				c.replicate(t, mint)
				n := c.nodes[run.minority]
				agreed := filepath.Base(onlyBlock(t, n.src.Dir))
				n.contest(t, mint, "m", 9)
				c.nodes[2].contest(t, mint, "m", 5)
				c.nodes[3].contest(t, mint, "m", 5)
				failures := 2 * run.votes // open tries twice
				n.cfg.Check = func(_ context.Context, _ Source, id ulid.ULID) error {
					if id.String() == agreed || failures == 0 {
						return nil
					}
					failures--
					return syscall.EMFILE
				}
				addBucket := c.withoutBucket(t)
				time.Sleep(12 * 24 * time.Hour)
				addBucket(0)
				addBucket(1)
				c.nodes[1].idle = true
				c.run(t, 15*time.Minute)
				require.Zero(t, failures)
				require.NotContains(t, c.uploaded(t), `"m"} 9`)
				for i := range c.nodes {
					addBucket(i)
				}
				c.run(t, 45*time.Minute)
				c.requireMajorityValue(t)
			})
		})
	}
}
