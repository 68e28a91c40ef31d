package leader

import (
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Facts are what this node knows of the cluster at one moment. The leader gathers them
// before each task and decides from them alone, in pure functions.
type Facts struct {
	now    time.Time
	timing timing.Timing
	// node is this node's name, process the random number of its process, and
	// clockOffset its clock minus the median of the members' clocks.
	node        string
	process     uint64
	clockOffset time.Duration

	st *state.State
	// servers are those of Raft's newest configuration; local is this node's.
	servers []raft.Server
	local   raft.ServerID
	leads   bool
	// heard is a copy of what the members have reported to this node.
	heard *roster.Table
	// lastSeen is when a node was last heard, before this process too; zero: never.
	lastSeen func(node string) time.Time
}

// Observer gathers facts.
type Observer struct {
	Name      string
	Process   uint64
	Timing    timing.Timing
	FSM       *consensus.FSM
	Contacts  *roster.Contacts
	Clock     *roster.Clock
	Sightings *roster.Sightings
}

// Gather collects the facts. The state comes first: servers and reports may be newer
// than it, and never older.
func (o *Observer) Gather(e *consensus.Engine) *Facts {
	st := o.FSM.State()
	return &Facts{
		st: st, servers: e.Servers(), local: e.Local, leads: e.Leads(), heard: o.Contacts.Copy(),
		now: time.Now(), timing: o.Timing, node: o.Name, process: o.Process, clockOffset: o.Clock.Offset(),
		lastSeen: o.Sightings.Last,
	}
}

// LeaveOut keeps the members that are away out of a command's placement.
func (f *Facts) LeaveOut(cmd *clusterpb.Command) { f.st.LeaveOut(cmd, f.Away) }

// contact is the last contact with a member, if it has been heard with its present store.
func (f *Facts) contact(m *clusterpb.Member) (roster.Contact, bool) {
	return f.heard.OfStore(m, f.st.Store(state.StoreOf(m.GetStore())).GetId())
}

// self is this node as a member; nil if it is none.
func (f *Facts) self() *clusterpb.Member { return f.st.Member(f.node) }

// Away says whether a member takes no slots for a while: it drains, or does not answer. A
// leader that has just begun has heard nobody yet.
func (f *Facts) Away(m *clusterpb.Member) bool {
	return m.GetState() == clusterpb.MemberState_DRAINING || f.heard.Silent(m, f.now)
}

// Healths is how all members are, as the leader tells everybody. Nobody may change the reports.
func (f *Facts) Healths() []*clusterpb.Health {
	roles, found := consensus.RolesOf(f.servers, f.local, f.leads), f.divergence()
	out := make([]*clusterpb.Health, 0, len(f.st.Members()))
	for _, m := range f.st.Members() {
		h := &clusterpb.Health{Report: &clusterpb.Report{Node: m.GetName()}, LastContactMs: -1, Role: roles[m.GetName()], FreshMs: f.timing.Fresh.Milliseconds()}
		if h.Role == "" {
			h.Role = state.RoleNonVoter
		}
		if c, ok := f.heard.Of(m); ok {
			h.Report = c.Report
			h.LastContactMs = max(f.now.Sub(c.Heard).Milliseconds(), 0)
			h.ClockOffsetMs = c.Offset.Milliseconds()
		}
		if m.GetName() == f.node {
			h.LastContactMs = 0
		}
		h.Diverged, h.Disputed = found.diverged[m.GetName()], found.disputed[m.GetName()]
		if h.Diverged != "" {
			h.Report = proto.CloneOf(h.GetReport())
			h.Report.Ready, h.Report.NotReadyReason = false, h.Diverged
		}
		out = append(out, h)
	}
	return out
}
