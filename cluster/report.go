package cluster

import (
	"runtime"
	"time"

	"github.com/muster-metrics/muster/cluster/backup"
	"github.com/muster-metrics/muster/cluster/certs"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/generation"
	"github.com/muster-metrics/muster/cluster/leader"
	"github.com/muster-metrics/muster/cluster/links"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/field"
)

// reporter builds the report that this node sends with each heartbeat.
type reporter struct {
	cfg        *Config
	raft       *consensus.Host
	process    uint64
	disk       *consensus.Disk
	schedule   *backup.Schedule
	stall      func() time.Duration
	links      *links.Monitor
	members    *roster.Members
	certs      *certs.Keeper
	problems   func() []string
	generation *generation.Directory
}

// Own returns this node's status report for a heartbeat. The clock parameter is the current reading
// of the node's wall clock.
func (p *reporter) Own(clock time.Time) *clusterpb.Report {
	// Read the applied revision before the state. If the report paired it with the hash of a later
	// state, the leader would conclude that this node's state differs from the cluster's.
	applied := p.raft.FSM.Applied()
	st := p.raft.State()
	r := &clusterpb.Report{
		Node:      p.cfg.Name,
		Applied:   applied,
		StoreId:   p.cfg.StoreID[:],
		Version:   p.cfg.Version,
		ClockMs:   clock.UnixMilli(),
		Ready:     true,
		Serves:    true,
		SelfCheck: p.links.SelfCheck(),
		Announced: applied,
		Process:   p.process,

		Generation: p.generation.Number(),
	}
	me := p.members.Announcement()
	r.Address, r.AddressStamp, r.ClusterIncarnation = me.GetAddress(), me.GetStamp(), st.Cluster().GetIncarnation()
	if st.Revision() == applied && p.raft.FSM.Doubted() == "" {
		r.StateHash = st.Hash()
	}
	r.CheckRevision, r.CheckHash = p.raft.FSM.Checked()
	r.ClusterVersionMin, r.ClusterVersionMax = p.raft.FSM.Versions.Oldest, p.raft.FSM.Versions.Newest
	if at, _ := p.schedule.Last(); !at.IsZero() {
		r.SnapshotMs = at.UnixMilli()
	}
	r.Guards = p.guards()
	r.DiskFreeBytes = r.GetGuards().GetRaftFreeBytes()
	r.TakenAddresses = p.members.TakenAddresses()
	r.Processors = uint32(runtime.GOMAXPROCS(0))
	if c := p.cfg.Door.Credentials(); c != nil {
		r.Incarnation = c.Identity.Incarnation
	}
	p.certs.FillReport(r)
	if p.cfg.Local != nil {
		r.Announced = 0
		p.cfg.Local.Report(r)
	}
	if lines := p.problems(); len(lines) > 0 && r.GetReady() {
		r.Ready, r.NotReadyReason = false, lines[0]
		r.Serves = false
	}
	r.Serves = r.GetServes() && p.links.HasLeader()
	return field.ValidText(r)
}

// guards returns the results of this node's self-checks for its report.
func (p *reporter) guards() *clusterpb.Guards {
	space := p.disk.Space()
	g := &clusterpb.Guards{
		RaftFreeBytes: space.Left, RaftWantedBytes: p.disk.FullBytes, BallastGivenUp: space.Missing > 0,
		StalledMs: p.stall().Milliseconds(), Halted: p.raft.FSM.Halted(), Healing: p.raft.FSM.Doubted(),
		WentBack: p.generation.WentBack(),
	}
	if c := p.cfg.Door.Credentials(); c != nil {
		g.CertificateExpiresMs = c.Expires().UnixMilli()
	}
	return g
}

// Problems returns the reasons why this node should not be relied on, one per entry: the failures
// of its self-checks, and any divergence that the leader has reported.
func (n *Node) Problems() []string {
	var lines []string
	if why := n.fsm.Halted(); why != "" {
		lines = append(lines, "has stopped applying the log: "+why)
	}
	if why := n.raft.Diverged(); why != "" {
		lines = append(lines, why+"; it is being refetched from the leader")
	} else if why := n.fsm.Doubted(); why != "" {
		lines = append(lines, "its control state is being refetched: "+why)
	}
	if why := n.generation.Outdated(); why != "" {
		lines = append(lines, why)
	}
	if why := n.disk.Space().Shortage; why != "" {
		lines = append(lines, why)
	}
	if address := n.unresolvedMember(); address != "" {
		lines = append(lines, "cannot resolve the host name of any other member, such as "+address+": check this machine's DNS")
	}
	if why := n.links.Withdrawal(); why != nil {
		lines = append(lines, why.GetReason())
	}
	return lines
}

// unresolvedMember returns the address of another member if the host name of every other member is unresolved,
// and this node has no leader.
func (n *Node) unresolvedMember() (example string) {
	if _, led := n.Leader(); led {
		return ""
	}
	for _, m := range n.State().Members() {
		if m.GetName() == n.cfg.Name {
			continue
		}
		if example, _ = n.AddressOf(m.GetName()); !door.Unresolved(example) {
			return ""
		}
	}
	return example
}

// Doubt returns the reason why this node believes that its state differs from the cluster's, or "".
// A write routed by a wrong state could be acknowledged by replicas that no query reads.
func (n *Node) Doubt() string { return n.raft.Doubt() }

// Outdated returns the reason why this node's control state is too old to use, or "". That is the
// case when its data directory was rolled back and no leader has brought it up to date.
func (n *Node) Outdated() string { return n.generation.Outdated() }

// Drains reports whether this process is draining and must refuse new writes from clients. A drain
// of an earlier process of this node does not apply.
func (n *Node) Drains() bool { return leader.Drains(n.State().Member(n.cfg.Name), n.process) }
