package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// A deleted tenant is restored, and now belongs to another ring. The leader must close the tenant's
// assignment to the former ring, even though its earlier scan found no assignment left to close.
func TestAnUndeletedTenantsFormerRouteIsClosed(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		n := b.cluster(1, entry.InitRequest{ReplicationFactor: 1})[0]
		n.propose(clustertest.PutTenant("a"))
		n.propose(&clusterpb.Command{Change: &clusterpb.Command_DeleteTenant{DeleteTenant: &clusterpb.DeleteTenant{Id: "a"}}})
		n.propose(&clusterpb.Command{Change: &clusterpb.Command_PutRing{PutRing: &clusterpb.PutRing{Name: "hard", Tenants: []string{"a"}, ReplicationFactor: 1, Slots: 64}}})
		testkit.Eventually(t, "the leader has looked at the routes", func() error {
			if !n.node.tasks.RoutesClosed.Load() {
				return errors.New("it has not")
			}
			return nil
		})
		n.propose(&clusterpb.Command{Change: &clusterpb.Command_UndeleteTenant{UndeleteTenant: &clusterpb.UndeleteTenant{Id: "a"}}})
		testkit.Eventually(t, "the former route is closed", func() error {
			past := n.node.State().Tenant("a").GetPastRoutes()
			if len(past) != 1 || past[0].GetClosed() == 0 {
				return errors.New(fmt.Sprint(past))
			}
			return nil
		})
	})
}

// One of five nodes is stopped for maintenance, and then two are permanently lost. Every slot gets
// a replica on both remaining nodes.
func TestSlotsAreRepairedWhileAnotherNodeIsAway(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(5, entry.InitRequest{ReplicationFactor: 3})
		b.settled()
		b.voters(3)
		var others, voters []*bedNode
		for _, server := range b.leader().node.raft.Engine().Raft.GetConfiguration().Configuration().Servers {
			n := nodes[slices.IndexFunc(nodes, func(n *bedNode) bool { return n.name == raftdir.NodeName(server.ID) })]
			if server.Suffrage == raft.Voter {
				voters = append(voters, n)
			} else {
				others = append(others, n)
			}
		}
		copies := func(want int) {
			t.Helper()
			testkit.Eventually(t, fmt.Sprintf("every slot has %d live copies", want), func() error {
				st := b.leader().node.State()
				r := st.Ring(state.DefaultRing)
				for i := range r.Table.Slots() {
					live := 0
					for _, n := range b.running() {
						if r.Table.At(i).Replicas.Has(state.StoreOf(st.Member(n.name).GetStore())) {
							live++
						}
					}
					if live < want {
						return fmt.Errorf("slot %d has %d, on stores %v", i, live, r.Table.At(i).Replicas.Append(nil))
					}
				}
				return nil
			})
		}
		b.leader().propose(&clusterpb.Command{Change: &clusterpb.Command_DrainMember{DrainMember: &clusterpb.DrainMember{Name: others[0].name, Process: others[0].node.process}}})
		others[0].stop()
		b.losesNode(others[1])
		copies(2)
		lead := b.leader()
		b.losesNode(voters[slices.IndexFunc(voters, func(n *bedNode) bool { return n != lead })])
		copies(2)
	})
}
