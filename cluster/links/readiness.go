package links

import (
	"fmt"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A node leaves the load balancer only while a peer vouches that most members serve requests. After a fault that all
// nodes share, the last vouch expires before leaderlessRounds or hangRounds have passed.
const (
	vouchRounds      = 10
	leaderlessRounds = 15
	// staleRounds is the time in which a node must apply a revision that a peer has applied.
	staleRounds = 15
	// graceRounds lets all nodes notice the end of a common fault before one of them leaves the load balancer.
	graceRounds = 4
)

// readiness is the part of a Monitor that decides whether this node should receive requests.
type readiness struct {
	// led is the round of the leader's last response, which determines impaired and vouches.
	led           int
	everLed       bool
	impaired      *clusterpb.Impairment
	vouches       bool
	leaderApplied uint64
	// marked and unmarked are the last rounds in which the leader reported this node as impaired, and as working.
	marked, unmarked int
	// peerVouched and peerLed are the last rounds in which a peer vouched, and had a leader.
	peerVouched, peerLed int

	incarnation uint64
	// newest is the highest revision that peers sent in the round peerLed. history holds its values in the last rounds.
	newest  uint64
	history [staleRounds]uint64

	fit        int // the last round without a reason to leave the load balancer
	stale      int // the last round in which a revision was missing
	isolated   int // the last round without a leader and a write quorum
	withdrawal *clusterpb.Impairment
}

// HearLeader records the leader's current list of the members' health.
func (m *Monitor) HearLeader(all []*clusterpb.Health) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.links {
		l.running = false
	}
	serving := 0
	for _, h := range all {
		if serves(h) {
			serving++
		}
		if h.GetRole() == state.RoleLeader && h.GetReport().GetClusterIncarnation() == m.incarnation {
			m.leaderApplied = h.GetReport().GetApplied()
		}
		l := m.links[h.GetReport().GetNode()]
		if l == nil {
			continue
		}
		l.running = health.Works(h) || h.GetImpaired() != nil
		// Unreachable members report a restart only to the leader.
		if health.HeardWithin(h, health.RecentContact(h)) {
			l.setProcess(h.GetReport().GetProcess())
		}
	}
	own := health.Of(all, m.cfg.Name)
	m.led = m.round
	m.everLed = true
	switch {
	case own.GetImpaired() != nil:
		m.impaired = own.GetImpaired()
		m.marked = m.round
	case m.withdrawal == nil || !m.within(m.marked, recentRounds): // a new leader's first lists lack reports
		m.impaired = nil
		m.unmarked = m.round
	}
	m.vouches = serves(own) && 2*serving > len(all)
}

func serves(h *clusterpb.Health) bool {
	recent := health.RecentContact(h)
	stalls := h.GetReport().GetGuards().GetStalledMs() > recent.Milliseconds()
	return health.HeardWithin(h, recent) && h.GetImpaired() == nil && h.GetReport().GetServes() && !stalls
}

func (m *Monitor) hearPeer(l *link, c *clusterpb.Condition) {
	if c.GetVouches() {
		l.vouched = m.round
		m.peerVouched = m.round
	}
	if !c.GetHasLeader() || c.GetDiskStalls() { // a stall of all disks makes no node stale
		return
	}
	if m.peerLed < m.round {
		m.newest = 0
	}
	m.peerLed = m.round
	m.newest = max(m.newest, c.GetApplied())
}

// HasLeader reports whether the leader has recently responded to a heartbeat.
func (m *Monitor) HasLeader() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.hasLeader()
}

func (m *Monitor) hasLeader() bool { return m.everLed && m.within(m.led, recentRounds) }

func (m *Monitor) judgeReadiness(st *state.State) {
	m.judgeRevision(st)
	if m.missingRevision() != 0 {
		m.stale = m.round
	}
	fault := m.fault()
	switch {
	case fault == nil || !m.within(m.peerVouched, vouchRounds):
		m.fit = m.round
	case m.missingRevision() != 0:
		m.fit = never // the node is already unready, and must not return for the grace period when it catches up
	}
	if !m.within(m.led, leaderlessRounds) && m.isIsolated(st) {
		m.isolated = m.round
	}
	mayLeave := m.withdrawal != nil || m.fit == never || m.persists(fault)
	switch {
	case mayLeave && !m.within(m.fit, graceRounds):
		m.withdrawal = fault
	case m.within(m.isolated, graceRounds+1): // the peers' connections may work before this node's own
		m.withdrawal = &clusterpb.Impairment{Cause: health.CauseLink, Reason: "reaches no leader, and too few members to store samples: check the network"}
	default:
		m.withdrawal = nil
	}
}

// persists rechecks a fault before a ready node leaves the load balancer, because vouches and the leader's verdict
// outlast their causes.
func (m *Monitor) persists(fault *clusterpb.Impairment) bool {
	switch {
	case fault == nil || !m.within(m.peerVouched, recentRounds): // on an expiring vouch, the node would return at once
		return false
	case fault.GetCause() != health.CauseLink:
		return true
	case m.anyLink(m.hasJustStopped): // the member may have been the leader, or the cause
		return false
	case !m.hasLeader():
		return m.anyLink(m.vouchesSteadily)
	default:
		return m.anyLink(func(l *link) bool { return l.running && m.isFailing(l) })
	}
}

func (m *Monitor) hasJustStopped(l *link) bool {
	return l.isRefused() && m.within(l.refusedSince, graceRounds)
}

// vouchesSteadily reports whether a member has had a leader for long enough that this node should have reached it too.
// An election interrupts a member's vouches, but lost packets do not.
func (m *Monitor) vouchesSteadily(l *link) bool {
	return l.condition.GetVouches() && m.within(l.vouched, recentRounds) && !m.within(l.vouchingSince, graceRounds)
}

// judgeRevision raises the revision that this node must have applied. The last revisions before a loss of the Raft
// quorum make no node stale, because the node could not catch up.
func (m *Monitor) judgeRevision(st *state.State) {
	if incarnation := st.Cluster().GetIncarnation(); incarnation != m.incarnation || len(m.links) == 0 {
		m.incarnation = incarnation
		m.newest = 0
		m.leaderApplied = 0
		clear(m.history[:])
		m.missing.Store(0)
	}
	oldest := &m.history[m.round%staleRounds]
	if m.within(m.peerLed, vouchRounds) {
		m.missing.Store(*oldest)
	}
	*oldest = m.newest
}

// fault returns the reason why this node fails requests that a working node would serve, or nil.
func (m *Monitor) fault() *clusterpb.Impairment {
	// A node that has caught up does not know whether it is impaired until the leader responds.
	unready := m.withdrawal != nil || m.stale == m.round
	unconfirmed := unready && m.stale > m.led && !m.within(m.led, recentRounds)
	switch {
	case m.diskHangs:
		return health.HungDisk()
	case unconfirmed || !m.within(m.led, leaderlessRounds):
		return &clusterpb.Impairment{Cause: health.CauseLink, Reason: "cannot reach the leader, unlike most members: check the network"}
	default:
		return m.impaired
	}
}

// isIsolated reports whether most slots lack a write quorum among the machines that respond. The machines of stopped
// processes count, so that the last running node stays ready.
func (m *Monitor) isIsolated(st *state.State) bool {
	all := st.PresentStores(func(*clusterpb.Member) string { return "" })
	responding := st.PresentStores(func(member *clusterpb.Member) string {
		if l := m.links[member.GetName()]; l != nil && !m.within(l.heard, breakRounds) && !l.isRefused() {
			return "is unreachable"
		}
		return ""
	})
	writable, lost := 0, 0
	for _, r := range st.Rings() {
		for i := range r.Table.Slots() {
			switch slot := r.Table.At(i); {
			case responding.Count(slot.Replicas, 0) >= slot.Quorum:
				writable++
			case all.Count(slot.Replicas, 0) >= slot.Quorum:
				lost++
			}
		}
	}
	return lost > writable
}

func (m *Monitor) missingRevision() uint64 {
	if revision := m.missing.Load(); revision > m.cfg.Applied() {
		return revision
	}
	return 0
}

// Stale returns the reason why this node must refuse writes and credentials, or "".
func (m *Monitor) Stale() string {
	if revision := m.missingRevision(); revision != 0 {
		return fmt.Sprintf("this node %s: use another node", health.StaleState(revision).GetReason())
	}
	return ""
}

// Withdrawal returns the reason why this node is not ready, or nil.
func (m *Monitor) Withdrawal() *clusterpb.Impairment {
	m.mu.Lock()
	defer m.mu.Unlock()
	if revision := m.missingRevision(); revision != 0 && m.withdrawal == nil {
		return health.StaleState(revision)
	}
	return m.withdrawal
}

// PeerWithLeader returns a member that has a leader although this node has long had none, or "".
func (m *Monitor) PeerWithLeader() (first string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.within(m.led, 2*recentRounds) {
		return ""
	}
	for node, l := range m.links {
		if l.condition.GetHasLeader() && m.within(l.heard, recentRounds) && (first == "" || node < first) {
			first = node
		}
	}
	return first
}
