package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/entry"
)

// entriesOfReads returns the number of log entries that 20 reads on each running node cause.
func (b *bed) entriesOfReads() uint64 {
	r := b.leader().node.raft.Engine().Raft
	before := r.LastIndex()
	for range 20 {
		for _, n := range b.running() {
			_, err := n.node.Barrier(n.ctx())
			require.NoError(b.t, err)
		}
	}
	return r.LastIndex() - before
}

func TestReadsNeedAMajorityOfVotersButNoLogEntries(t *testing.T) {
	for size, voters := range map[int]int{3: 3, 5: 3, 7: 5} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.timing.Spare = time.Hour // the non-voter must stay one
				b.cluster(size, entry.InitRequest{})
				b.settled()
				b.voters(voters)
				leader := b.leader()
				e := leader.node.raft.Engine()
				stopped := 0
				for _, n := range b.nodes {
					if n != leader && e.Voters()[n.name] && stopped <= voters/2 {
						require.Less(t, b.entriesOfReads(), uint64(10))
						n.stop()
						stopped++
					}
				}
				require.True(t, e.Leads(), "the leader's lease has not ended yet")
				_, err := leader.node.Barrier(leader.ctx())
				require.Error(t, err)
			})
		})
	}
}
