package ship

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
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
