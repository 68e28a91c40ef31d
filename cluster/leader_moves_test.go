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

// Two of five nodes are lost during maintenance. Slots that had replicas on both cannot accept
// writes and get a new replica immediately. The other slots wait until maintenance ends.
func TestInMaintenanceOnlySlotsBelowTheirQuorumMove(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(5, entry.InitRequest{ReplicationFactor: 3})
		b.settled()
		b.voters(3)
		maintenance := func(on bool) {
			t.Helper()
			set := state.DefaultSettings()
			set.Maintenance = on
			nodes[0].propose(&clusterpb.Command{Change: &clusterpb.Command_PutSettings{PutSettings: &clusterpb.PutSettings{Settings: set}}})
		}
		maintenance(true)
		lost := 0
		for _, server := range b.leader().node.raft.Engine().Raft.GetConfiguration().Configuration().Servers {
			i := slices.IndexFunc(nodes, func(n *bedNode) bool { return n.name == raftdir.NodeName(server.ID) })
			if server.Suffrage != raft.Voter {
				b.losesNode(nodes[i])
				lost++
			}
		}
		if lost != 2 {
			t.Fatalf("%d nodes do not vote", lost)
		}
		ring := func() *state.Ring { return b.leader().node.State().Ring(state.DefaultRing) }
		testkit.Eventually(t, "no write is refused", func() error {
			if n := ring().BelowQuorum(); n > 0 {
				return fmt.Errorf("%d slots are below their quorum", n)
			}
			return nil
		})
		for range 10 { // trigger several rounds of the leader's tasks
			nodes[0].propose(clustertest.PutTenant(fmt.Sprintf("t-%d", nodes[0].node.State().Revision())))
		}
		r := ring()
		if r.Short() == 0 || r.Spec.GetMove().GetMoved() == 0 || !state.IsMoveRunning(r.Spec.GetMove()) {
			t.Errorf("%d slots are short, and the move is %v", r.Short(), r.Spec.GetMove())
		}
		maintenance(false)
		b.settled()
	})
}

// losesNode stops a node and removes it by force.
func (b *bed) losesNode(gone *bedNode) {
	b.t.Helper()
	gone.stop()
	testkit.Eventually(b.t, gone.name+" is removed by force", func() error {
		via := b.leader()
		answer, err := via.node.Propose(via.ctx(), &clusterpb.Command{Change: &clusterpb.Command_RemoveMember{
			RemoveMember: &clusterpb.RemoveMember{Name: gone.name, Force: true},
		}})
		if err != nil {
			return err
		}
		if via.node.State().Member(gone.name) == nil {
			return nil // the node may have been removed by an earlier attempt whose response was lost
		}
		return asError(answer.GetRefusal().GetMessage())
	})
}

// TestTheLeaderFillsARingWithoutReplicas commits a ring with no slot placement, as a leader that
// could not plan one would.
func TestTheLeaderFillsARingWithoutReplicas(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		b.settled()
		leader := b.leader()
		res, err := leader.node.raft.Engine().Apply(leader.ctx(), &clusterpb.Command{Change: &clusterpb.Command_PutRing{PutRing: &clusterpb.PutRing{Name: "hard", Tenants: []string{"a"}, ReplicationFactor: 2, Slots: 8}}})
		if err != nil || res.Refusal != nil {
			t.Fatalf("answered %+v, %v", res, err)
		}
		if id := leader.node.State().Ring("hard").Spec.GetId(); id != res.Revision {
			t.Fatalf("ring %d, committed at %d", id, res.Revision)
		}
		b.settled()
		b.agree()
		for e := range leader.node.State().Ring("hard").Table.Past() {
			if e.Replicas.Len() == 0 {
				t.Errorf("an epoch in which nobody held the slot: %+v", e)
			}
		}
	})
}

// A ring created while one of three nodes is stopped gets its slots on the other two nodes, and is
// rebalanced when the third returns.
func TestANewRingDoesNotWaitForANodeThatIsAway(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(3, entry.InitRequest{ReplicationFactor: 1})
		b.voters(3)
		b.settled()
		lead := b.leader()
		gone := nodes[slices.IndexFunc(nodes, func(n *bedNode) bool { return n != lead })]
		gone.stop()
		testkit.Eventually(t, "the leader misses it", func() error {
			l := b.leader().node
			if f := l.gather(l.raft.Engine()); !f.Away(l.State().Member(gone.name)) {
				return errors.New("it does not")
			}
			return nil
		})
		b.leader().propose(&clusterpb.Command{Change: &clusterpb.Command_PutRing{PutRing: &clusterpb.PutRing{Name: "hard", Tenants: []string{"a"}, ReplicationFactor: 2, Slots: 64}}})
		testkit.Eventually(t, "both nodes that run have every slot", func() error {
			st := b.leader().node.State()
			held := st.Ring("hard").Table.Held()
			for _, n := range b.running() {
				if got := held[state.StoreOf(st.Member(n.name).GetStore())]; got != 64 {
					return fmt.Errorf("%s holds %d of 64", n.name, got)
				}
			}
			return nil
		})
		gone.start()
		b.settled()
	})
}
