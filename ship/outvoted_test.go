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

func TestALoneReplicaWaitsForTheVotesOfTheOthers(t *testing.T) {
	for _, cause := range []string{"down", "unreadable", "no block yet"} {
		t.Run(cause, func(t *testing.T) {
			withClusters(t, func(t *testing.T, c *cluster, mint int64) {
				others, contested := c.nodes[1:3], cause != "no block yet"
				c.nodes[0].contest(t, mint, "m", 9)
				for _, n := range others {
					require.NoError(t, os.RemoveAll(onlyBlock(t, n.src.Dir)))
					n.down, n.idle, n.uncut = cause != "unreadable", true, true
					if contested {
						n.contest(t, mint, "m", 5)
					}
				}
				c.fault = func(call, node string) error {
					if call == "open" && (node == "n2" || node == "n3") && others[0].idle {
						return errors.New("connection reset")
					}
					return nil
				}
				c.run(t, 2*time.Hour)
				for _, n := range others {
					n.down, n.idle = false, false
				}
				c.run(t, 21*time.Minute)
				for _, n := range others {
					if !contested {
						n.contest(t, mint, "m", 5)
					}
				}
				c.run(t, 21*time.Minute)
				require.Contains(t, c.uploaded(t), `"m"} 5`)
				require.NotContains(t, c.uploaded(t), `"m"} 9`)
				require.Equal(t, make([]int, len(c.nodes)), c.pending(t))
			})
		})
	}
}

// The replica may have the last copy of acknowledged samples, so it cannot wait indefinitely.
func TestALoneReplicaUploadsAfterADay(t *testing.T) {
	withClusters(t, func(t *testing.T, c *cluster, mint int64) {
		for i, v := range []float64{9, 5, 5} {
			c.nodes[i].contest(t, mint, "m", v)
			c.nodes[i].down = i > 0
		}
		time.Sleep(23 * time.Hour)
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
