package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/leader"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// newer makes a node behave like the next release: it supports one more cluster version, and
// applies an unknown command by creating the tenant "future".
func newer(n *Node) {
	n.fsm.Versions = state.Versions{Oldest: 1, Newest: clustertest.NextVersion}
	right := raftdir.ApplyFuncOf(n.fsm.Versions)
	n.fsm.Step = func(st *state.State, entry *raft.Log) (*state.State, state.Result, error) {
		cmd, err := state.ParseCommand(entry.Data)
		if err == nil && state.HasUnknownFields(cmd.ProtoReflect()) {
			cmd = clustertest.PutTenant("future")
			cmd.TimeMs = st.Cluster().GetCreatedMs()
			next, result := st.Apply(entry.Index, cmd)
			return next, result, nil
		}
		return right(st, entry)
	}
}

// logged appends a command directly to the Raft log, bypassing the leader's checks.
func (b *bed) logged(cmd *clusterpb.Command) {
	b.t.Helper()
	text, err := state.EncodeCommand(cmd)
	if err != nil {
		b.t.Fatal(err)
	}
	testkit.Eventually(b.t, "the command is in the log", func() error {
		if err := b.leader().node.raft.Engine().Raft.Apply(text, requestTimeout).Error(); err != nil {
			return err
		}
		return nil
	})
}

// upgradeDelay is how long the leader waits in these tests before it raises the cluster version.
const upgradeDelay = 300 * time.Millisecond

func TestTheClusterVersionRisesWhenAllMembersSupportIt(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Upgrade = upgradeDelay
		upgraded := map[int]bool{1: true, 2: true} // n1, which creates the cluster, runs the old release
		b.adjust = func(n *Node, i int) {
			if upgraded[i] {
				newer(n)
			}
		}
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		leading := b.leader()
		testkit.Eventually(t, "the leader has heard what all speak", func() error {
			if leader.CommonVersion(leading.node.gather(leading.node.raft.Engine()), state.NewestVersion) == state.NewestVersion {
				return nil
			}
			return errors.New("not yet")
		})
		if v := leading.node.State().Version(); v != state.NewestVersion { // the cluster must still be at the version with which it was created
			t.Fatalf("cluster version %d with a node that speaks %d", v, state.NewestVersion)
		}
		upgraded[0] = true
		b.nodes[0].restart()
		testkit.Eventually(t, "the version rises", func() error {
			for _, n := range b.nodes {
				if !n.node.State().Supports(state.Feature(clustertest.NextVersion)) {
					return errors.New(n.name + " does not speak it")
				}
			}
			return nil
		})
		// Now the new command may be used, and the state is the same everywhere.
		b.logged(clustertest.Future())
		b.agree()
		if b.nodes[2].node.State().Tenant("future") == nil {
			t.Error("the new command did nothing")
		}

		// An older release can neither join the cluster nor start on the newer state.
		leading = b.leader()
		token, make := newNodeToken(t, leading.node)
		leading.propose(make)
		old := b.add("n4")
		err := old.node.Join(old.ctx(), entry.JoinRequest{Token: token, Address: leading.address})
		if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("supports cluster version %s, this cluster uses %d", state.Versions{Oldest: state.ServedVersion, Newest: state.NewestVersion}, clustertest.NextVersion)) {
			t.Errorf("an old node joins: %v", err)
		}
		if leading.node.State().Member("n4") != nil {
			t.Error("n4 is a member")
		}
		old.stop()
		b.nodes[2].stop()
		upgraded[2] = false
		if err := b.nodes[2].tryStart(); !errors.Is(err, state.ErrClusterVersion) {
			t.Errorf("an old node starts on newer state: %v", err)
		}
		upgraded[2] = true
		b.nodes[2].start()
		b.agree()
	})
}

func TestAnOldNodeReportsThatItAppliesNothingMore(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Upgrade = upgradeDelay
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		leader := b.leader()
		// A leader with the old release refuses a command from a newer release.
		answer, err := leader.node.Propose(leader.ctx(), clustertest.Future())
		if err != nil || answer.GetRefusal() == nil {
			t.Fatalf("an old leader takes a new command: %v, %v", answer, err)
		}
		// Force the command into the log. Every node is too old to apply it and halts.
		b.logged(clustertest.Future())
		for _, n := range b.nodes {
			testkit.Eventually(t, n.name+" says that it applies nothing more", func() error {
				if lines := n.node.Problems(); len(lines) > 0 && strings.Contains(lines[0], "unknown to this release") {
					return nil
				}
				return errors.New("it says nothing")
			})
		}
		before := b.nodes[0].node.State().Revision()
		// After an upgrade, all nodes resume applying the log.
		b.adjust = func(n *Node, _ int) { newer(n) }
		for _, n := range b.nodes {
			n.stop()
		}
		for _, n := range b.nodes {
			n.start()
		}
		b.leader().propose(clustertest.PutTenant("goes-on"))
		b.agree()
		st := b.nodes[0].node.State()
		if st.Tenant("future") == nil || st.Revision() <= before {
			t.Error("the command was skipped")
		}
	})
}

func TestALeaderThatIsTooOldHandsOver(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		old := b.leader()
		for _, n := range b.nodes {
			if n != old {
				n.stop()
			}
		}
		b.adjust = func(n *Node, _ int) { newer(n) }
		for _, n := range b.nodes {
			if n != old {
				n.start()
			}
		}
		b.agree()
		// Append an entry that the old node cannot apply, regardless of which node is the leader.
		b.logged(clustertest.Future())
		testkit.Eventually(t, "one leads who can", func() error {
			if l := b.leader(); l == old {
				return errors.New(old.name + " leads")
			}
			if old.node.fsm.Halted() == "" {
				return errors.New(old.name + " is not halted")
			}
			return nil
		})
		l := b.leader()
		l.propose(clustertest.PutTenant("goes-on"))
		if l.node.State().Tenant("future") == nil {
			t.Error("the command was skipped")
		}
	})
}
