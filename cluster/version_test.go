package cluster

import (
	"errors"
	"fmt"
	"slices"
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
)

// newer makes a node one of the next release: it speaks one version more, and
// takes a command that it alone knows for the creation of the tenant "future".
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

// logged puts a command into the log, whatever the leader thinks of it.
func (b *bed) logged(cmd *clusterpb.Command) {
	b.t.Helper()
	text, err := state.EncodeCommand(cmd)
	if err != nil {
		b.t.Fatal(err)
	}
	b.eventually("the command is in the log", func() string {
		if err := b.leader().node.raft.Engine().Raft.Apply(text, patience).Error(); err != nil {
			return err.Error()
		}
		return ""
	})
}

// versionBed is three nodes, those of the indices of the next release.
func versionBed(t *testing.T, next ...int) *bed {
	b := newBed(t)
	b.timing.Upgrade = 300 * time.Millisecond
	b.adjust = func(n *Node, i int) {
		if slices.Contains(next, i) {
			newer(n)
		}
	}
	return b
}

func TestTheClusterVersionRisesWhenAllMembersSupportIt(t *testing.T) {
	b := versionBed(t)
	upgraded := map[int]bool{1: true, 2: true} // n1, which is there from the beginning, is old
	b.adjust = func(n *Node, i int) {
		if upgraded[i] {
			newer(n)
		}
	}
	b.cluster(3, entry.InitRequest{})
	b.voters(3)
	leading := b.leader()
	b.eventually("the leader has heard what all speak", func() string {
		if leader.CommonVersion(leading.node.gather(leading.node.raft.Engine()), state.NewestVersion) == state.NewestVersion {
			return ""
		}
		return "not yet"
	})
	if v := leading.node.State().Version(); v != state.NewestVersion { // which it was created with
		t.Fatalf("cluster version %d with a node that speaks %d", v, state.NewestVersion)
	}
	upgraded[0] = true
	b.nodes[0].restart()
	b.eventually("the version rises", func() string {
		for _, n := range b.nodes {
			if !n.node.State().Supports(state.Feature(clustertest.NextVersion)) {
				return n.name + " does not speak it"
			}
		}
		return ""
	})
	// Now the new command may be used, and the state is the same everywhere.
	b.logged(clustertest.Future())
	b.agree()
	if b.nodes[2].node.State().Tenant("future") == nil {
		t.Error("the new command did nothing")
	}

	// Older software is not let in, and does not start on newer state.
	leading = b.leader()
	token, make := newNodeToken(t, leading.node)
	leading.propose(make)
	old := b.add("n4")
	err := old.node.Join(old.ctx(), entry.JoinRequest{Token: token, Address: leading.address})
	if err == nil || !strings.Contains(err.Error(), fmt.Sprintf("speaks cluster version %s, this cluster speaks %d", state.Versions{Oldest: state.OldestVersion, Newest: state.NewestVersion}, clustertest.NextVersion)) {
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
}

func TestAnOldNodeReportsThatItAppliesNothingMore(t *testing.T) {
	b := versionBed(t)
	b.cluster(3, entry.InitRequest{})
	b.voters(3)
	leader := b.leader()
	// An old leader refuses a command that only newer software knows.
	answer, err := leader.node.Propose(leader.ctx(), clustertest.Future())
	if err != nil || answer.GetRefusal() == nil {
		t.Fatalf("an old leader takes a new command: %v, %v", answer, err)
	}
	// It gets into the log all the same: all nodes are too old for it.
	b.logged(clustertest.Future())
	for _, n := range b.nodes {
		b.eventually(n.name+" says that it applies nothing more", func() string {
			if lines := n.node.Problems(); len(lines) > 0 && strings.Contains(lines[0], "does not know") {
				return ""
			}
			return "it says nothing"
		})
	}
	before := b.nodes[0].node.State().Revision()
	// With newer software all of them go on.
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
}

func TestALeaderThatIsTooOldHandsOver(t *testing.T) {
	b := newBed(t)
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
	// The log gets an entry that the old node cannot apply, whichever node leads.
	b.logged(clustertest.Future())
	b.eventually("one leads who can", func() string {
		if l := b.leader(); l == old {
			return old.name + " leads"
		}
		if old.node.fsm.Halted() == "" {
			return old.name + " is not halted"
		}
		return ""
	})
	l := b.leader()
	l.propose(clustertest.PutTenant("goes-on"))
	if l.node.State().Tenant("future") == nil {
		t.Error("the command was skipped")
	}
}
