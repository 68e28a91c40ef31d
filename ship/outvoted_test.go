package ship

import (
	"errors"
	"os"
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
				require.Equal(t, make([]int, len(c.nodes)), c.pending(t))
				if cause != "disks are full" {
					require.Contains(t, c.uploaded(t), `"tied"} 1`)
					require.Contains(t, c.uploaded(t), `"tied"} 2`)
				}
			})
		})
	}
}

func TestTheMajorityUploadsItsValueAfterALoneReplica(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		for i, v := range []float64{9, 5, 5} {
			c.nodes[i].contest(t, mint, "m", v)
			c.nodes[i].down = i > 0
		}
		c.run(t, 22*time.Minute)
		require.Contains(t, c.uploaded(t), `"m"} 9`)
		c.nodes[1].down, c.nodes[2].down = false, false
		c.run(t, 5*time.Minute)
		require.Contains(t, c.uploaded(t), `"m"} 5`)
	})
}

func TestAConflictDelaysTheUploadFromAFullDiskForADay(t *testing.T) {
	for _, cause := range []string{"no copy can be written", "a voter is down"} {
		t.Run(cause, func(t *testing.T) {
			withClusters(t, func(t *testing.T, c *cluster, mint int64) {
				for _, n := range c.nodes {
					require.NoError(t, os.RemoveAll(onlyBlock(t, n.src.Dir)))
					n.cfg.CheckSpace = func(int64) error { // a file in place of the directory fails all writes
						return errors.Join(errors.New("disk is full"), os.RemoveAll(n.scratchDir()), os.WriteFile(n.scratchDir(), nil, 0o600))
					}
				}
				for i, v := range []float64{9, 5, 5} {
					c.nodes[i].contest(t, mint, "m", v)
				}
				c.nodes[2].down = cause == "a voter is down"
				c.run(t, time.Hour)
				require.Equal(t, 1, c.pending(t)[0])
				time.Sleep(23 * time.Hour)
				c.run(t, 30*time.Minute)
				require.Equal(t, []int{0, 0}, c.pending(t)[:2])
				require.Contains(t, c.uploaded(t), `"m"} 5`)
			})
		})
	}
}
