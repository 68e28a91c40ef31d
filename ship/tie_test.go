package ship

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// contest writes a block in which all samples of one series have the given value.
func (m *member) contest(t *testing.T, mint int64, name string, value float64) {
	m.uncut = false
	writeSeries(t, m.src.Dir, mint, []labels.Labels{labels.FromStrings("__name__", name)}, func(int, int) float64 { return value })
}

// uploaded lists the series in the bucket, each with its first value.
func (c *cluster) uploaded(t *testing.T) (all string) {
	for _, id := range blocksOf(t, c.root()) {
		all += fmt.Sprint(opened(t, filepath.Join(c.root(), id.String())))
	}
	return all
}

func TestAnUploadWaitsForTheReplicaThatDecidesATie(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		c.nodes[0].contest(t, mint, "m", 9)
		c.nodes[1].contest(t, mint, "m", 5)
		c.nodes[2].down = true
		c.run(t, 30*time.Minute)
		c.nodes[2].down, c.nodes[2].uncut = false, true
		require.NoError(t, os.RemoveAll(onlyBlock(t, c.nodes[2].src.Dir)))
		c.run(t, 11*time.Minute) // the node has no block until it has compacted its head
		c.nodes[2].contest(t, mint, "m", 5)
		c.run(t, 20*time.Minute)
		require.Equal(t, make([]int, len(c.nodes)), c.pending(t))
		require.Contains(t, c.uploaded(t), `"m"} 5`)
		require.NotContains(t, c.uploaded(t), `"m"} 9`)
	})
}

func TestATieIsUploadedIfNoReplicaDecidesItWithinADay(t *testing.T) {
	for _, down := range []bool{false, true} {
		t.Run(fmt.Sprint("down ", down), func(t *testing.T) {
			withClusters(t, func(t *testing.T, c *cluster, mint int64) {
				c.nodes[0].contest(t, mint, "m", 9)
				c.nodes[1].contest(t, mint, "m", 5)
				c.nodes[2].down = down
				if down {
					c.run(t, 22*time.Minute)
					time.Sleep(23 * time.Hour)
				}
				c.run(t, 40*time.Minute)
				require.Equal(t, []int{0, 0}, c.pending(t)[:2])
				require.Contains(t, c.uploaded(t), `"m"} 5`)
				require.Contains(t, c.uploaded(t), `"m"} 9`)
			})
		})
	}
}
