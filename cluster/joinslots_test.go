package cluster

import (
	"fmt"
	"slices"
	"testing"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestSlotsFollowTheNodesThatJoin(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				n1 := b.add("n1")
				var moves moveWatch
				n1.node.OnChange(moves.see)
				tokens := n1.init(entry.InitRequest{Slots: 256, JoinTokens: nodes}).JoinTokens
				for i := 1; i < nodes; i++ {
					b.add(fmt.Sprintf("n%d", i+1)).join(tokens[i], b.nodes[i-1])
				}
				b.settled()
				b.agree()
				b.voters(3)
				if moves.wrong != "" {
					t.Error(moves.wrong)
				}
				if moves.steps == 0 {
					t.Error("no slot has moved")
				}
			})
		})
	}
}

// moveWatch watches the control state and checks that every change of a slot's replicas obeys the
// rules for moving slots between stores.
type moveWatch struct {
	steps int
	wrong string
}

func (w *moveWatch) see(c consensus.Change) {
	for _, r := range c.New.Rings() {
		old := c.Old.RingByID(r.Spec.GetId())
		if old == nil {
			continue
		}
		for i := range r.Table.Slots() {
			before, after := old.Table.At(i), r.Table.At(i)
			if before.Changed == after.Changed {
				continue
			}
			w.steps++
			come := 0
			for k := range after.Replicas.Len() {
				st := after.Replicas.At(k)
				if before.Replicas.Has(st) {
					continue
				}
				come++
				if m := c.Old.Holder(st); m == nil || m.GetActivated() == 0 {
					w.wrong = fmt.Sprintf("slot %d was given to store %d, which was not active", i, st)
				}
			}
			if come > 1 {
				w.wrong = fmt.Sprintf("slot %d got %d replicas in one step", i, come)
			}
			if !old.Table.Settled(i) {
				w.wrong = fmt.Sprintf("slot %d moved with an open epoch", i)
			}
		}
	}
}

func TestANodeListMovesSlotsOnlyWhenAsked(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(4, entry.InitRequest{})
		b.settled()
		put := func(list ...string) *clusterpb.Command {
			return &clusterpb.Command{Change: &clusterpb.Command_PutRing{PutRing: &clusterpb.PutRing{
				Name: "hard", Tenants: []string{"tenant-a"}, ReplicationFactor: 2, Nodes: list, Slots: 64,
			}}}
		}
		nodes[1].propose(put("n1", "n2"))
		on := func(list ...string) string {
			st := nodes[2].node.State()
			r := st.Ring("hard")
			for i := range r.Table.Slots() {
				s := r.Table.At(i).Replicas
				for k := range s.Len() {
					if name := st.Holder(s.At(k)).GetName(); !slices.Contains(list, name) {
						return fmt.Sprintf("slot %d is on %s", i, name)
					}
				}
				if s.Len() != 2 {
					return fmt.Sprintf("slot %d has %d replicas", i, s.Len())
				}
			}
			return ""
		}
		b.agree()
		if wrong := on("n1", "n2"); wrong != "" {
			t.Fatal(wrong)
		}
		nodes[1].propose(put("n3", "n4"))
		// After several rounds of the leader's tasks, no slot has moved.
		for range 5 {
			nodes[2].propose(clustertest.PutTenant("x"))
			b.agree()
		}
		if wrong := on("n1", "n2"); wrong != "" {
			t.Fatal("moved without being asked: " + wrong)
		}
		follower := nodes[0]
		if follower == b.leader() {
			follower = nodes[1]
		}
		follower.propose(&clusterpb.Command{Change: &clusterpb.Command_RebalanceRing{RebalanceRing: &clusterpb.RebalanceRing{Name: "hard"}}})
		testkit.Eventually(t, "the move is over", func() error {
			if m := follower.node.State().Ring("hard").Spec.GetMove(); m != nil {
				return asError(m.String())
			}
			return nil
		})
		b.agree()
		if wrong := on("n3", "n4"); wrong != "" {
			t.Fatal("after the rebalance: " + wrong)
		}
	})
}

func TestAHigherReplicationFactorIsKept(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(3, entry.InitRequest{})
		put := func(rf uint32, q clusterpb.WriteQuorum) *clusterpb.Command {
			return &clusterpb.Command{Change: &clusterpb.Command_PutRing{PutRing: &clusterpb.PutRing{
				Name: "hard", Tenants: []string{"tenant-a"}, ReplicationFactor: rf, WriteQuorum: q, Slots: 64,
			}}}
		}
		nodes[1].propose(put(1, clusterpb.WriteQuorum_ALL))
		b.settled()
		nodes[2].propose(put(3, clusterpb.WriteQuorum_ALL))
		quorum := func(want int) {
			t.Helper()
			testkit.Eventually(t, fmt.Sprintf("quorum %d", want), func() error {
				r := nodes[0].node.State().Ring("hard")
				for i := range r.Table.Slots() {
					if s := r.Table.At(i); s.Quorum != want || s.Replicas.Len() != want {
						return fmt.Errorf("slot %d has %d replicas and quorum %d", i, s.Replicas.Len(), s.Quorum)
					}
				}
				return nil
			})
		}
		quorum(3)
		b.settled()
		nodes[2].propose(put(1, clusterpb.WriteQuorum_ALL))
		quorum(1)
		b.settled()
		b.agree()
	})
}
