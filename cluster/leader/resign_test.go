package leader

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// TestLeadershipComesToRest tries every combination of reasons to resign, such as a full disk or a
// drain, on three nodes. From any initial leader, leadership is transferred at most twice and ends
// on a node with the least severe reason.
func TestLeadershipComesToRest(t *testing.T) {
	const mib = 1 << 20
	d := &consensus.Disk{TightBytes: 256 * mib, FullBytes: 64 * mib}
	names := []string{"n2", "n3", "n4"} // n1 is excluded because it holds all slots and cannot drain
	kinds := []resignReason{0, tightDisk, leaving, fullDisk, cannotLead}
	for n := range len(kinds) * len(kinds) * len(kinds) {
		of := map[string]resignReason{"n2": kinds[n%5], "n3": kinds[n/5%5], "n4": kinds[n/25]}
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
					want, err := successorRequirements(f.Facts, of[leader], d, nil)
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
