package cluster

import (
	"fmt"
	"testing"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// Every time a tenant moves to another ring, the leader marks the tenant's assignment to the former
// ring as closed. A new leader finishes this work for its predecessor.
func TestTheLeaderClosesRoutes(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		b.settled()
		b.voters(3)
		n := b.leader()
		n.propose(clustertest.PutTenant("a"))
		closed := func(want int) {
			t.Helper()
			testkit.Eventually(t, fmt.Sprintf("%d closed routes", want), func() error {
				for _, o := range b.running() {
					past := o.node.State().Tenant("a").GetPastRoutes()
					if len(past) != want {
						return fmt.Errorf("%s knows %d past routes", o.name, len(past))
					}
					for _, p := range past {
						if p.GetClosed() == 0 {
							return fmt.Errorf("%s: open is %v", o.name, p)
						}
					}
				}
				return nil
			})
		}
		hard := &clusterpb.Command{Change: &clusterpb.Command_PutRing{PutRing: &clusterpb.PutRing{Name: "hard", Tenants: []string{"a"}, ReplicationFactor: 3, Slots: 16}}}
		n.propose(hard)
		closed(1)
		n.propose(&clusterpb.Command{Change: &clusterpb.Command_DeleteRing{DeleteRing: &clusterpb.DeleteRing{Name: "hard"}}})
		n.stop()
		b.leader()
		n.start()
		closed(2)
		b.agree()
	})
}
