package ship_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/shiptest"
)

// contest writes a block in which all samples of one series have the given value.
func contest(m *shiptest.Member, t *testing.T, mint int64, name string, value float64) {
	m.Uncut = false
	shiptest.WriteSeries(t, m.Src.Dir, mint, []labels.Labels{labels.FromStrings("__name__", name)}, func(int, int) float64 { return value })
}

// uploaded lists the series in the bucket, each with its first value.
func uploaded(c *shiptest.Cluster, t *testing.T) (all string) {
	for _, id := range shiptest.BlocksOf(t, c.Root()) {
		all += fmt.Sprint(opened(t, filepath.Join(c.Root(), id.String())))
	}
	return all
}

func TestAnUploadWaitsForTheReplicaThatDecidesATie(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		contest(c.Nodes[0], t, mint, "m", 9)
		contest(c.Nodes[1], t, mint, "m", 5)
		c.Nodes[2].Down = true
		c.Run(t, 30*time.Minute)
		c.Nodes[2].Down, c.Nodes[2].Uncut = false, true
		require.NoError(t, os.RemoveAll(shiptest.OnlyBlock(t, c.Nodes[2].Src.Dir)))
		c.Run(t, 11*time.Minute) // the node has no block until it has compacted its head
		contest(c.Nodes[2], t, mint, "m", 5)
		c.Run(t, 20*time.Minute)
		require.Equal(t, make([]int, len(c.Nodes)), c.Pending(t))
		require.Contains(t, uploaded(c, t), `"m"} 5`)
		require.NotContains(t, uploaded(c, t), `"m"} 9`)
	})
}

func TestATieIsUploadedIfNoReplicaDecidesItWithinADay(t *testing.T) {
	for _, down := range []bool{false, true} {
		t.Run(fmt.Sprint("down ", down), func(t *testing.T) {
			shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
				contest(c.Nodes[0], t, mint, "m", 9)
				contest(c.Nodes[1], t, mint, "m", 5)
				c.Nodes[2].Down = down
				if down {
					c.Run(t, 22*time.Minute)
					time.Sleep(23 * time.Hour)
				}
				c.Run(t, 40*time.Minute)
				require.Equal(t, []int{0, 0}, c.Pending(t)[:2])
				require.Contains(t, uploaded(c, t), `"m"} 5`)
				require.Contains(t, uploaded(c, t), `"m"} 9`)
			})
		})
	}
}
