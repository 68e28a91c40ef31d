package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
)

// TestLeadershipIsNotHandedToASilentNode: a voter that was not heard a moment
// ago is refused before Raft is asked.
func TestLeadershipIsNotHandedToASilentNode(t *testing.T) {
	b := newBed(t)
	b.cluster(3, entry.InitRequest{})
	b.voters(3)
	leader := b.leader()
	var silent *bedNode
	for _, n := range b.nodes {
		if n != leader {
			silent = n
		}
	}
	silent.stop()
	leader = b.leader()
	b.eventually("the silent node is refused", func() string {
		err := leader.node.TransferLeadership(leader.ctx(), silent.name)
		if err == nil || !strings.Contains(err.Error(), "heard in the last") {
			return fmt.Sprint(err)
		}
		return ""
	})
	leader.propose(clustertest.PutTenant("after"))
}
