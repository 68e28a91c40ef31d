package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestAllMachinesLostAndOldFoldersRunTogether restores a cluster from a snapshot on a new machine.
// The operator then starts enough old data directories to elect their own leader, before rejoining
// any of them. The old quorum must not prevent the first of those nodes from joining the restored
// cluster.
func TestAllMachinesLostAndOldFoldersRunTogether(t *testing.T) {
	t.Parallel()
	for _, found := range []int{2, 3} {
		t.Run(fmt.Sprintf("%d of 3 folders", found), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := slottedBed(t, 3, 3, fewSlots)
				now := time.Now().UnixMilli()
				b.write(0, "a", batch("m", 100, now)...)
				file := filepath.Join(b.dir, "b.snapshot")
				b.cli(1, "snapshot", "save", file)
				for i := range b.nodes {
					b.stop(i)
				}

				b.add()
				const anew = 3
				b.start(anew)
				var made admin.CreatedCluster
				require.NoError(t, json.Unmarshal([]byte(b.cli(anew, "cluster", "init", "--from-snapshot", file, "--join-tokens", "3", "-o", "json")), &made))
				old := []int{2, 1, 0}[:found]
				for _, i := range old {
					b.start(i)
				}
				for _, i := range old {
					testkit.Eventually(b.t, "the old nodes have a leader", func() error {
						if _, ok := b.nodes[i].node.Cluster.Leader(); !ok {
							return errors.New("not yet")
						}
						return nil
					})
				}
				for k, i := range old {
					b.joinAgain(i, made.JoinTokens[k], anew)
				}
				b.settle()
				b.write(old[0], "a", batch("m", 100, now+1000)...)
				for _, i := range append(old, anew) {
					for _, at := range []int64{now, now + 1000} {
						got := b.query(i, "-t", "a", "--time", fmt.Sprint(float64(at)/1000), "count(m)")
						require.Equal(t, map[string]float64{"{}": 100}, got, "on n%d at %d", i+1, at-now)
					}
				}
			})
		})
	}
}
