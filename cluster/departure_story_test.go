package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func drain(name string) *clusterpb.Command {
	return &clusterpb.Command{Change: &clusterpb.Command_DrainMember{DrainMember: &clusterpb.DrainMember{Name: name}}}
}

// empty reports, on behalf of a node that is being removed, that all its data is in the
// bucket. It retries until the command is accepted.
func (b *bed) empty(name string) {
	b.t.Helper()
	testkit.Eventually(b.t, name+" is emptied", func() error {
		n := b.leader()
		m := n.node.State().Member(name)
		if m == nil {
			return nil
		}
		answer, err := n.node.Propose(n.ctx(), &clusterpb.Command{Change: &clusterpb.Command_EmptyStore{
			EmptyStore: &clusterpb.EmptyStore{Store: m.GetStore(), InBucket: true},
		}})
		if err != nil {
			return err
		}
		return asError(answer.GetRefusal().GetMessage())
	})
}

// gone waits until no running node lists the named node as a member or a Raft server.
func (b *bed) gone(name string) {
	b.t.Helper()
	testkit.Eventually(b.t, name+" is gone", func() error {
		for _, n := range b.running() {
			if n.name == name {
				continue
			}
			if n.node.State().Member(name) != nil {
				return fmt.Errorf("a member still on %s: %v", n.name, health.RemovalProgress(n.node.State(), name, n.node.Health(), time.Now().UnixMilli()))
			}
			for _, s := range n.node.raft.Engine().Raft.GetConfiguration().Configuration().Servers {
				if raftdir.NodeName(s.ID) == name {
					return errors.New("one of raft's servers still")
				}
			}
		}
		return nil
	})
}

func (b *bed) named(name string) *bedNode {
	return b.nodes[slices.IndexFunc(b.nodes, func(n *bedNode) bool { return n.name == name })]
}

func TestTheLeaderItselfIsRemoved(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(4, entry.InitRequest{})
		b.settled()
		b.voters(3)
		leader := b.leader()
		ask := b.nodes[(slices.Index(b.nodes, leader)+1)%4]
		ask.propose(clustertest.Removal(leader.name))
		testkit.Eventually(t, "another leads", func() error {
			if now, _ := ask.node.Leader(); now != leader.name && now != "" {
				return nil
			}
			return errors.New(leader.name + " leads")
		})
		leader.reachesEmptiness()
		// The departing leader must transfer leadership before it commits anything. Followers would
		// learn of such a commit only from the next leader, and writes would wait until then.
		st := ask.node.State()
		begun := uint64(0)
		for _, ev := range st.Events(0) {
			if ev.GetAction() == "member removal begun" {
				begun = ev.GetRevision()
			}
			if begun != 0 && ev.GetActor() == "leader" && ev.GetSource() == leader.name {
				t.Errorf("%s led on after its removal began at %d: %s at %d", leader.name, begun, ev.GetAction(), ev.GetRevision())
			}
		}
		b.empty(leader.name)
		store := state.StoreOf(st.Member(leader.name).GetStore())
		leader.stop()
		b.gone(leader.name)
		b.voters(3)
		b.settled()
		b.agree()
		if now := ask.node.State(); now.Lost(store) || now.StoreUse(store).Slots > 0 || now.Removed(leader.name).GetForced() {
			t.Errorf("its store is %v", now.Store(store))
		}
	})
}

// reachesEmptiness waits until the node holds no slots and no open epochs.
func (n *bedNode) reachesEmptiness() {
	n.bed.t.Helper()
	testkit.Eventually(n.bed.t, "all slots of "+n.name+" have moved", func() error {
		for _, o := range n.bed.running() {
			st := o.node.State()
			if m := st.Member(n.name); m != nil {
				if d := st.StoreUse(state.StoreOf(m.GetStore())); d.Slots+d.Open > 0 {
					return fmt.Errorf("%s says %+v: %v", o.name, d, health.RemovalProgress(st, n.name, o.node.Health(), time.Now().UnixMilli()))
				}
			}
		}
		return nil
	})
}

// A removal completes even if the leader that started it is killed.
func TestTheNextLeaderFinishesARemoval(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(5, entry.InitRequest{})
		b.settled()
		b.voters(3)
		leader := b.leader()
		leaver := b.nodes[4]
		if leaver == leader {
			leaver = b.nodes[3]
		}
		leader.propose(clustertest.Removal(leaver.name))
		leader.stop()
		next := b.leader()
		if next == leader {
			t.Fatal("a stopped node leads")
		}
		leader.start()
		leaver.reachesEmptiness()
		if r := health.RemovalProgress(next.node.State(), leaver.name, next.node.Health(), time.Now().UnixMilli()); r != nil && r.Stage != health.StageEmptying {
			t.Errorf("before it is emptied the removal is %v", r)
		}
		b.empty(leaver.name)
		b.gone(leaver.name)
		leaver.stop()
		b.settled()
		b.agree()
	})
}

func TestADrainEndsWithTheProcess(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		b.settled()
		b.voters(3)
		leader := b.leader()
		ask := b.nodes[(slices.Index(b.nodes, leader)+1)%3]
		ask.propose(drain(leader.name))
		testkit.Eventually(t, "the drained leader may be stopped", func() error {
			d := health.DrainProgress(ask.node.State(), leader.name, ask.node.Health(), time.Now().UnixMilli())
			if d == nil {
				return errors.New("it does not drain")
			}
			// On a busy machine the draining node may be re-elected and then transfer leadership
			// again.
			if now, _ := ask.node.Leader(); now == leader.name {
				return errors.New("it leads")
			}
			return asError(strings.Join(d.WaitsFor, ", "))
		})
		if !leader.node.Drains() {
			t.Errorf("%s does not know that it drains", leader.name)
		}
		// A draining node cannot be made the leader, and a second node cannot drain. Retry, because
		// a new leader needs the members' reports first.
		testkit.Eventually(t, "leadership is refused to the draining node", func() error {
			_, err := ask.node.HandLeadership(ask.ctx(), leader.name, false)
			if err == nil {
				b.t.Fatal("a draining node leads")
			}
			if !strings.Contains(err.Error(), "is draining") {
				return err
			}
			return nil
		})
		second := b.nodes[(slices.Index(b.nodes, leader)+2)%3]
		testkit.Eventually(t, "a second drain is refused", func() error {
			answer, err := ask.node.Propose(ask.ctx(), drain(second.name))
			if err != nil {
				return err
			}
			if answer.GetRefusal() == nil {
				b.t.Fatal("two of three drain")
			}
			if m := answer.GetRefusal().GetMessage(); !strings.Contains(m, leader.name+" is draining") {
				return asError(m)
			}
			return nil
		})
		leader.stop()
		leader.start()
		if leader.node.Drains() {
			t.Error("the next process drains, too")
		}
		testkit.Eventually(t, "it is active again", func() error {
			if s := ask.node.State().Member(leader.name).GetState(); s != clusterpb.MemberState_ACTIVE {
				return errors.New(s.String())
			}
			return nil
		})
		b.agree()
	})
}

func TestADrainIsRefusedWhileAnotherNodeIsSilent(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		b.settled()
		b.voters(3)
		leader := b.leader()
		silent := b.nodes[(slices.Index(b.nodes, leader)+1)%3]
		other := b.nodes[(slices.Index(b.nodes, leader)+2)%3]
		silent.stop()
		testkit.Eventually(t, "a drain is refused for the silent node", func() error {
			answer, err := other.node.Rehearse(other.ctx(), drain(other.name))
			if err != nil {
				return err
			}
			// Accept both messages, because a leader elected after the node stopped has never had
			// contact with it.
			m := answer.GetRefusal().GetMessage()
			if strings.Contains(m, silent.name+" has not responded for") || strings.Contains(m, silent.name+" has not responded to the leader") {
				return nil
			}
			return fmt.Errorf("answered %v", answer)
		})
		for what, cmd := range map[string]*clusterpb.Command{
			"no process to drain":       drain(silent.name),
			"cannot hand over its data": clustertest.Removal(silent.name),
			"completes automatically":   {Change: &clusterpb.Command_RemoveMember{RemoveMember: &clusterpb.RemoveMember{Name: other.name}}},
			"2 nodes for 3 replicas":    clustertest.Removal(other.name),
		} {
			testkit.Eventually(t, "refused: "+what, func() error {
				answer, err := other.node.Propose(other.ctx(), cmd)
				if err != nil {
					return err
				}
				if m := answer.GetRefusal().GetMessage(); !strings.Contains(m, what) {
					return fmt.Errorf("answered %v", answer)
				}
				return nil
			})
		}
	})
}

func TestLeadershipIsHandedOverFromAnyNode(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(4, entry.InitRequest{})
		b.voters(3)
		leader := b.leader()
		var voters []*bedNode
		var without *bedNode
		for _, s := range leader.node.raft.Engine().Raft.GetConfiguration().Configuration().Servers {
			switch n := b.named(raftdir.NodeName(s.ID)); {
			case s.Suffrage != 0:
				without = n
			case n != leader:
				voters = append(voters, n)
			}
		}
		to := voters[0]
		if would, err := without.node.HandLeadership(without.ctx(), to.name, true); err != nil || would != to.name {
			t.Fatalf("a rehearsal names %q: %v", would, err)
		}
		if now, _ := without.node.Leader(); now != leader.name {
			t.Fatalf("a rehearsal made %s lead", now)
		}
		if now, err := without.node.HandLeadership(without.ctx(), to.name, false); err != nil || now != to.name {
			t.Fatalf("%q leads: %v", now, err)
		}
		if now, err := to.node.HandLeadership(to.ctx(), to.name, false); err != nil || now != to.name {
			t.Errorf("the node leads already: %q, %v", now, err)
		}
		for name, want := range map[string]string{"n9": "is not a member", without.name: "is not a voter"} {
			var refused *state.RefusedError
			testkit.Eventually(t, "the other voter reaches a leader, which refuses", func() error {
				if _, err := voters[1].node.HandLeadership(voters[1].ctx(), name, false); !errors.As(err, &refused) {
					return errors.New(fmt.Sprint(err))
				}
				return nil
			})
			if !strings.Contains(refused.Error(), want) {
				t.Errorf("to %s: %v, want %q", name, refused, want)
			}
		}
		testkit.Eventually(t, "another voter takes over", func() error {
			now, err := without.node.HandLeadership(without.ctx(), "", false)
			if err != nil || now == to.name {
				return fmt.Errorf("%s leads: %w", now, err)
			}
			return nil
		})
	})
}
