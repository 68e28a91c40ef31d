package leader

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// TestLeadershipComesToRest gives each of three nodes every reason not to lead. Whoever
// leads first, leadership passes at most twice, and comes to a node with the least reason.
func TestLeadershipComesToRest(t *testing.T) {
	const mib = 1 << 20
	d := &consensus.Disk{TightBytes: 256 * mib, FullBytes: 64 * mib}
	names := []string{"n2", "n3", "n4"} // n1 holds all slots: it cannot drain
	kinds := []burden{0, tightDisk, leaving, fullDisk, cannotLead}
	for n := range len(kinds) * len(kinds) * len(kinds) {
		of := map[string]burden{"n2": kinds[n%5], "n3": kinds[n/5%5], "n4": kinds[n/25]}
		f := newTestFacts(t, names...)
		f.servers[0].Suffrage = raft.Nonvoter
		for name, why := range of {
			if why == leaving {
				f.drain(name, 1)
			}
		}
		for name, why := range of {
			f.reports(name, func(r *clusterpb.Report) {
				switch why {
				case tightDisk:
					r.Guards.RaftFreeBytes = 255 * mib
				case fullDisk:
					r.Guards.RaftFreeBytes = 63 * mib
				case cannotLead:
					r.Guards.Halted = "entry 9"
				}
			})
		}
		for _, leader := range names {
			t.Run(fmt.Sprint(of, leader), func(t *testing.T) {
				way := []string{leader}
				for of[leader] > 0 {
					f.node = leader
					want, err := heir(f.Facts, of[leader], d, nil)
					if err != nil {
						break
					}
					next, err := successor(f.Facts, want, nil)
					if err != nil {
						t.Fatal(err)
					}
					leader = raftdir.NodeName(next.ID)
					if way = append(way, leader); len(way) > 3 {
						t.Fatalf("leadership goes round: %v", way)
					}
				}
				if least := min(of["n2"], of["n3"], of["n4"]); of[leader] != least {
					t.Errorf("it rests with %s after %v", leader, way)
				}
			})
		}
	}
}
