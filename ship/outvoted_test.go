package ship

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAnOutvotedValueIsNotUploadedWithAnUnmergedBlock(t *testing.T) {
	for _, cause := range []string{"another series is tied", "disks are full"} {
		t.Run(cause, func(t *testing.T) {
			withClusters(t, func(t *testing.T, c *cluster, mint int64) {
				for i, v := range []float64{9, 5, 5} {
					c.nodes[i].contest(t, mint, "m", v)
				}
				time.Sleep(time.Second)
				for i, n := range c.nodes {
					if cause == "disks are full" {
						n.cfg.CheckSpace = func(int64) error { return errors.New("disk is full") }
					} else if i < 2 {
						n.contest(t, mint, "tied", float64(i+1))
					}
				}
				c.run(t, time.Hour)
				require.Contains(t, c.uploaded(t), `"m"} 5`)
				require.NotContains(t, c.uploaded(t), `"m"} 9`)
			})
		})
	}
}
