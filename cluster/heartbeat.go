package cluster

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/generation"
	"github.com/muster-metrics/muster/cluster/leader"
	"github.com/muster-metrics/muster/cluster/links"
	"github.com/muster-metrics/muster/cluster/news"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// heartbeats sends this node's report to the leader, once per second and whenever it has new
// information. The response contains the health of all members.
type heartbeats struct {
	cfg      *Config
	log      *slog.Logger
	raft     *consensus.Host
	contacts *roster.Contacts
	view     *roster.View
	clock    *roster.Clock
	demand   *demand
	reports  *reporter
	finder   roster.LeaderFinder
	members  *roster.Members
	gather   func(*consensus.Engine) *leader.Facts
	news     news.News
	links    *links.Monitor

	generation *generation.Directory

	due  timing.Notifier // notified when there is new information to report
	work timing.Notifier // notified to trigger a round of the leader's tasks
}

// RequestHeartbeat triggers an immediate heartbeat. Call it when the sample storage has started to
// use a newer control state revision, so that the leader learns of it without delay.
func (n *Node) RequestHeartbeat() { n.reporting.Notify() }

// Health returns the health of all members. On the leader it is current, on a follower it comes
// from the leader's last response, and without a leader it is based on this node's own
// observations. It is empty on a node without a cluster.
func (n *Node) Health() []*clusterpb.Health {
	if e := n.raft.Engine(); e != nil && e.Leads() {
		n.heartbeats.reportLocally(e)
	}
	return n.ReportedHealth()
}

// ReportedHealth is like Health, but the leader uses the report from its last heartbeat instead of building a new one.
// It is cheap enough for each query.
func (n *Node) ReportedHealth() []*clusterpb.Health {
	e := n.raft.Engine()
	switch {
	case e == nil:
		return nil
	case e.Leads():
		return n.withHungDisks(n.gather(e).Healths())
	}
	// After a restart, peers may still name this node as the leader.
	if leader, known := n.finder.Of(e); !known || leader == n.cfg.Name {
		return n.withHungDisks(n.healthWithoutLeader(e))
	}
	return n.withHungDisks(n.view.Members(time.Now()))
}

// run sends heartbeats until ctx ends.
func (h *heartbeats) run(ctx context.Context, e *consensus.Engine) {
	h.askVoters(ctx, e) // contact the voters before Raft may send messages: they may know that this node's data directory was rolled back
	h.raft.AllowTalk()
	tick := time.NewTicker(h.cfg.Timing.Report)
	defer tick.Stop()
	next := 0 // index of the next member to ask for the leader's name
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		case <-h.due:
		}
		leader, known := h.finder.Of(e)
		switch {
		case e.Leads():
			h.reportLocally(e)
		case known && leader != h.cfg.Name:
			h.send(ctx, e, leader)
		case e.Voters()[h.cfg.Name]:
			h.askVoters(ctx, e)
		default:
			next = h.probeNextMember(ctx, e, next)
		}
	}
}

// maxConcurrentContacts is the maximum number of members that a node contacts at once. It is large enough to
// include all voters.
const maxConcurrentContacts = 8

// askVoters sends a heartbeat to up to maxConcurrentContacts members, voters first.
func (h *heartbeats) askVoters(ctx context.Context, e *consensus.Engine) {
	voters := e.Voters()
	names := h.members.Names()
	slices.SortStableFunc(names, func(a, b string) int {
		switch {
		case voters[a] == voters[b]:
			return 0
		case voters[a]:
			return -1
		default:
			return 1
		}
	})
	var asked sync.WaitGroup
	for _, name := range names[:min(len(names), maxConcurrentContacts)] {
		if name != h.cfg.Name {
			asked.Go(func() { h.send(ctx, e, name) })
		}
	}
	asked.Wait()
}

// reportLocally records the leader's own status report directly, because the leader sends no
// heartbeat to itself.
func (h *heartbeats) reportLocally(e *consensus.Engine) {
	now := time.Now()
	h.members.Sightings.SawLeader(now)
	clock := h.cfg.Clock()
	r := h.reports.Own(clock)
	if h.generation.WentBack() == "" {
		h.members.Sightings.Directories.Judge(r, now, h.cfg.Timing.Fresh, true)
		h.generation.HearLeader(h.members.Sightings.Directories.Known(h.cfg.Name, now), h.cfg.Name)
	}
	reported := h.demand.Take(r, now)
	if h.contacts.Put(r, now, clock) {
		h.work.Notify()
	}
	shareDemand(h.cfg.Local, reported, h.demand.All(reported, now), len(h.raft.State().Members()))
	if leases, ok := leaseTokens(h.cfg.Local, h.cfg.Name, reported.tokens); ok {
		takeLeases(h.cfg.Local, reported.tokens, leases, now)
	}
	h.clock.Compare()
	members := h.gather(e).Healths()
	h.contacts.SetImpaired(members, now)
	h.links.HearLeader(members)
	h.view.Take(&clusterpb.HeartbeatResponse{Members: members}, now)
}

// send sends a heartbeat to a node and processes the response.
func (h *heartbeats) send(ctx context.Context, e *consensus.Engine, node string) {
	conn, err := h.cfg.Door.Dial(ctx, node)
	if err != nil {
		h.members.Sightings.Failed(node, err.Error())
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*h.cfg.Timing.Report)
	defer cancel()
	began, report := time.Now(), h.reports.Own(h.cfg.Clock())
	answer, err := clusterpb.NewControlClient(conn).Heartbeat(ctx, &clusterpb.HeartbeatRequest{
		Report: report, List: h.view.Known(node, began), Known: h.members.Sightings.Directories.Known(node, began),
	})
	if err != nil {
		h.members.Sightings.Failed(node, connectionErrorText(node, err))
		h.log.Debug("heartbeat", "to", node, "err", err)
		return
	}
	if d := answer.GetDismissal(); d != nil {
		h.members.Dismiss(d, node)
		return
	}
	now := time.Now()
	members := h.view.Take(answer, now)
	fromLeader := answer.GetClockMs() != 0 // only the leader's response has a clock reading; followers relay cached health
	if fromLeader {
		h.links.HearLeader(members)
		h.clock.Hear(answer, now, now.Sub(began))
		h.generation.HearLeader(answer.GetKnown(), node)
		h.raft.Judged(e, h.reportedDivergence(answer))
	} else {
		h.generation.Hear(answer.GetKnown(), node)
	}
	h.members.Sightings.Saw(node, now)
	var announced []*clusterpb.Announcement
	for _, m := range members {
		if a := announcementIn(m.GetReport()); a.Stamp != 0 {
			announced = append(announced, a)
		}
		if m.GetLastContactMs() >= 0 {
			at := now.Add(-time.Duration(m.GetLastContactMs()) * time.Millisecond)
			h.members.Sightings.Saw(m.GetReport().GetNode(), at)
			if fromLeader {
				h.members.Sightings.Directories.Learn(m.GetReport(), at, h.cfg.Timing.Fresh)
			}
		}
	}
	h.members.Learn(announced)
	if fromLeader {
		h.members.Sightings.SawLeader(now)
		own := reportedDemand{now, report.GetDemandTenants(), report.GetDemandSamples(), nil}
		shareDemand(h.cfg.Local, own, answer.GetDemandSamples(), len(members))
		if answer.GetLeasesTokens() {
			takeLeases(h.cfg.Local, report.GetTokenRequests(), answer.GetTokenLeases(), began)
		}
	}
}

// reportedDivergence returns the leader's description of how this node's control state differs from
// the majority's, or "" if it does not differ.
func (h *heartbeats) reportedDivergence(answer *clusterpb.HeartbeatResponse) string {
	why := ""
	for _, m := range answer.GetMembers() {
		if m.GetReport().GetNode() == h.cfg.Name {
			why = m.GetDiverged()
		}
	}
	return why
}

// probeNextMember sends a heartbeat to the next member in turn. A non-voter uses it while Raft knows no
// leader: the member may know the leader, and learns this node's current address.
func (h *heartbeats) probeNextMember(ctx context.Context, e *consensus.Engine, next int) int {
	var others []string
	for _, name := range h.members.Names() {
		if name != h.cfg.Name {
			others = append(others, name)
		}
	}
	if len(others) == 0 {
		return 0
	}
	h.send(ctx, e, others[next%len(others)])
	return (next + 1) % len(others)
}

// receive handles a member's report and builds the response. Every node learns the member's address
// from it, but only the leader responds with current health.
func (h *heartbeats) receive(e *consensus.Engine, r *clusterpb.Report, known uint64) *clusterpb.HeartbeatResponse {
	now := time.Now()
	is := h.members.Sightings.Directories.Judge(r, now, h.cfg.Timing.Fresh, e.Leads())
	directory := h.knownGeneration(e, r, now)
	if is == generation.Copied {
		return &clusterpb.HeartbeatResponse{Revision: h.raft.FSM.Applied(), Known: directory}
	}
	if is == generation.Restarted { // ignore the new process's address: if it runs on a copied data directory, it would divert all peers from the original node
		r.Address, r.AddressStamp = "", 0
	}
	h.members.Sightings.Saw(r.GetNode(), now)
	reported := h.demand.Take(r, now)
	if h.contacts.Put(r, now, h.cfg.Clock()) || len(r.GetNeededShards()) > 0 { // a growing tenant must not wait for the next round
		h.work.Notify()
	}
	h.members.Learn([]*clusterpb.Announcement{announcementIn(r)})
	if !e.Leads() {
		hint := h.hint(e, now)
		hint.Known = directory
		return hint
	}
	h.members.Sightings.SawLeader(now)
	leases, leasing := leaseTokens(h.cfg.Local, r.GetNode(), reported.tokens)
	members, list, changes := h.news.Tell(r.GetNode(), known, now, h.cfg.Timing.Fresh, func() []*clusterpb.Health { return h.gather(e).Healths() })
	response := &clusterpb.HeartbeatResponse{
		Revision:      h.raft.FSM.Applied(),
		Members:       members,
		List:          list,
		Changes:       changes,
		DemandSamples: h.demand.All(reported, now),
		LeasesTokens:  leasing,
		TokenLeases:   leases,
		Known:         directory,
	}
	h.clock.Tell(response)
	return response
}

// knownGeneration returns the newest generation (a counter that reveals rollbacks) that this node
// has seen for a member's data directory, for the heartbeat response.
func (h *heartbeats) knownGeneration(e *consensus.Engine, r *clusterpb.Report, now time.Time) *clusterpb.KnownGeneration {
	k := h.members.Sightings.Directories.Known(r.GetNode(), now)
	if k != nil && r.GetGuards().GetWentBack() != "" {
		st := h.raft.State()
		k.NoVote = e.IsNonvoter(raftdir.ServerIDOf(st, st.Member(r.GetNode())))
	}
	return k
}

// announcementIn returns the sender's current address and the address's timestamp from a heartbeat
// report.
func announcementIn(r *clusterpb.Report) *clusterpb.Announcement {
	return &clusterpb.Announcement{Node: r.GetNode(), Incarnation: r.GetIncarnation(), Address: r.GetAddress(), Stamp: r.GetAddressStamp()}
}

// hint builds a follower's heartbeat response, which names the leader according to Raft. A leader
// name learned from peers is not relayed, because it could circulate forever.
func (h *heartbeats) hint(e *consensus.Engine, now time.Time) *clusterpb.HeartbeatResponse {
	members := h.view.Members(now)
	leader := e.Leader()
	known := leader != ""
	for _, m := range members {
		if m.GetRole() == state.RoleLeader && m.GetReport().GetNode() != leader {
			m.Role = state.RoleVoter
		}
		if known && m.GetReport().GetNode() == leader {
			m.Role = state.RoleLeader
			known = false
		}
	}
	if known {
		members = append(members, &clusterpb.Health{
			Report: &clusterpb.Report{Node: leader}, LastContactMs: -1, Role: state.RoleLeader,
		})
	}
	return &clusterpb.HeartbeatResponse{Revision: h.raft.FSM.Applied(), Members: members}
}
