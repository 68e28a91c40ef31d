package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// A transfer to a voter that is not live is refused before Raft is involved.
func TestLeadershipIsNotHandedToASilentNode(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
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
		testkit.Eventually(t, "the silent node is refused", func() error {
			err := leader.node.TransferLeadership(leader.ctx(), silent.name)
			if err == nil || !strings.Contains(err.Error(), "responded in the last") {
				return errors.New(fmt.Sprint(err))
			}
			return nil
		})
		leader.propose(clustertest.PutTenant("after"))
	})
}
