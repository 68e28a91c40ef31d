package ship_test

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/shiptest"
)

func TestAnOutvotedValueIsNotUploadedWithAnUnmergedBlock(t *testing.T) {
	for _, cause := range []string{"another series is tied", "disks are full"} {
		t.Run(cause, func(t *testing.T) {
			shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
				for i, v := range []float64{9, 5, 5} {
					contest(c.Nodes[i], t, mint, "m", v)
				}
				time.Sleep(time.Second)
				for i, n := range c.Nodes {
					if cause == "disks are full" {
						n.Config().CheckSpace = func(int64) error { return errors.New("disk is full") }
					} else if i < 2 {
						contest(n, t, mint, "tied", float64(i+1))
					}
				}
				c.Run(t, time.Hour)
				require.Contains(t, uploaded(c, t), `"m"} 5`)
				require.NotContains(t, uploaded(c, t), `"m"} 9`)
				require.Equal(t, make([]int, len(c.Nodes)), c.Pending(t))
				if cause != "disks are full" {
					require.Contains(t, uploaded(c, t), `"tied"} 1`)
					require.Contains(t, uploaded(c, t), `"tied"} 2`)
				}
			})
		})
	}
}

func TestALoneReplicaWaitsForTheVotesOfTheOthers(t *testing.T) {
	for _, cause := range []string{"down", "unreadable", "no block yet"} {
		t.Run(cause, func(t *testing.T) {
			shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
				others, contested := c.Nodes[1:3], cause != "no block yet"
				contest(c.Nodes[0], t, mint, "m", 9)
				for _, n := range others {
					require.NoError(t, os.RemoveAll(shiptest.OnlyBlock(t, n.Src.Dir)))
					n.Down, n.Idle, n.Uncut = cause != "unreadable", true, true
					if contested {
						contest(n, t, mint, "m", 5)
					}
				}
				c.Fault = func(call, node string) error {
					if call == "open" && (node == "n2" || node == "n3") && others[0].Idle {
						return errors.New("connection reset")
					}
					return nil
				}
				c.Run(t, 2*time.Hour)
				for _, n := range others {
					n.Down, n.Idle = false, false
				}
				c.Run(t, 21*time.Minute)
				for _, n := range others {
					if !contested {
						contest(n, t, mint, "m", 5)
					}
				}
				c.Run(t, 21*time.Minute)
				require.Contains(t, uploaded(c, t), `"m"} 5`)
				require.NotContains(t, uploaded(c, t), `"m"} 9`)
				require.Equal(t, make([]int, len(c.Nodes)), c.Pending(t))
			})
		})
	}
}

// The replica may have the last copy of acknowledged samples, so it cannot wait indefinitely.
func TestALoneReplicaUploadsAfterADay(t *testing.T) {
	shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
		for i, v := range []float64{9, 5, 5} {
			contest(c.Nodes[i], t, mint, "m", v)
			c.Nodes[i].Down = i > 0
		}
		time.Sleep(23 * time.Hour)
		c.Run(t, 22*time.Minute)
		require.Contains(t, uploaded(c, t), `"m"} 9`)
		c.Nodes[1].Down, c.Nodes[2].Down = false, false
		c.Run(t, 5*time.Minute)
		require.Contains(t, uploaded(c, t), `"m"} 5`)
	})
}

func TestAConflictDelaysTheUploadFromAFullDiskForADay(t *testing.T) {
	for _, cause := range []string{"no copy can be written", "a voter is down"} {
		t.Run(cause, func(t *testing.T) {
			shiptest.WithClusters(t, func(t *testing.T, c *shiptest.Cluster, mint int64) {
				for _, n := range c.Nodes {
					require.NoError(t, os.RemoveAll(shiptest.OnlyBlock(t, n.Src.Dir)))
					n.Config().CheckSpace = func(int64) error { // a file in place of the directory fails all writes
						return errors.Join(errors.New("disk is full"), os.RemoveAll(n.ScratchDir()), os.WriteFile(n.ScratchDir(), nil, 0o600))
					}
				}
				for i, v := range []float64{9, 5, 5} {
					contest(c.Nodes[i], t, mint, "m", v)
				}
				c.Nodes[2].Down = cause == "a voter is down"
				c.Run(t, time.Hour)
				require.Equal(t, 1, c.Pending(t)[0])
				time.Sleep(23 * time.Hour)
				c.Run(t, 30*time.Minute)
				require.Equal(t, []int{0, 0}, c.Pending(t)[:2])
				require.Contains(t, uploaded(c, t), `"m"} 5`)
			})
		})
	}
}
