package leader

import (
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Facts is a snapshot of this node's knowledge of the cluster. The leader gathers it before each
// task and passes it to pure decision functions.
type Facts struct {
	now    time.Time
	timing timing.Timing
	// node is this node's name, the process field is the random ID of its process, and
	// clockOffset is its clock minus the median of the members' clocks.
	node        string
	process     uint64
	clockOffset time.Duration

	st *state.State
	// servers lists the servers in Raft's latest configuration, and local is this node's server ID.
	servers []raft.Server
	local   raft.ServerID
	leads   bool
	// heard is a snapshot of the latest heartbeat that each member sent to this node.
	heard *roster.Table
	// lastSeen returns the time of the last contact with a node, even before this process started,
	// or the zero time.
	lastSeen func(node string) time.Time
}

// Observer gathers Facts from the node's components.
type Observer struct {
	Name      string
	Process   uint64
	Timing    timing.Timing
	FSM       *consensus.FSM
	Contacts  *roster.Contacts
	Clock     *roster.Clock
	Sightings *roster.Sightings
}

// Gather collects the facts. It reads the state first, so the Raft servers and reports are never
// older than the state.
func (o *Observer) Gather(e *consensus.Engine) *Facts {
	st := o.FSM.State()
	return &Facts{
		st: st, servers: e.Servers(), local: e.Local, leads: e.Leads(), heard: o.Contacts.Copy(),
		now: time.Now(), timing: o.Timing, node: o.Name, process: o.Process, clockOffset: o.Clock.Offset(),
		lastSeen: o.Sightings.Last,
	}
}

// LeaveOut changes a command that places slots so that draining and unresponsive members get none.
func (f *Facts) LeaveOut(cmd *clusterpb.Command) { f.st.LeaveOut(cmd, f.Away) }

// contact returns a member's latest heartbeat, provided that it came from the store that the
// control state lists for the member.
func (f *Facts) contact(m *clusterpb.Member) (roster.Contact, bool) {
	return f.heard.OfStore(m, f.st.Store(state.StoreOf(m.GetStore())).GetId())
}

// self returns this node's member entry, or nil if it is not a member.
func (f *Facts) self() *clusterpb.Member { return f.st.Member(f.node) }

// Away reports whether a member temporarily receives no slots because it is draining, silent or impaired. A
// new leader does not yet consider any member silent.
func (f *Facts) Away(m *clusterpb.Member) bool {
	return m.GetState() == clusterpb.MemberState_DRAINING || f.heard.Silent(m, f.now) || f.heard.IsImpaired(m)
}

// Healths returns the health of all members, as the leader sends it in heartbeat responses. The
// caller must not modify the reports.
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
		if f.heard.IsImpaired(m) {
			h.Impaired = &clusterpb.Impairment{} // MarkImpaired replaces this
		}
		out = append(out, h)
	}
	health.MarkImpaired(f.st, out, f.knowsAll())
	return out
}
