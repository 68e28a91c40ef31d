package links

import (
	"time"

	"github.com/muster-metrics/muster/cluster/health"
)

const (
	// pauseRounds is the time for which a node does not stand for election after it has abandoned its term.
	pauseRounds = 15
	// abandonRounds is the minimum time between two abandonments. If no other voter can win, each leaves the cluster
	// without a leader for pauseRounds.
	abandonRounds = 120
	// minVoters is the smallest number of voters that can elect a leader without one of them.
	minVoters = 3
)

// Raft is the part of consensus.Engine that a Monitor uses. No method may wait for Raft's main loop.
type Raft interface {
	Leads() bool
	Voters() map[string]bool
	Abandon(pause time.Duration)
}

// leadership is the part of a Monitor that decides whether this node should give up leading.
type leadership struct {
	// followed and abandoned are the last rounds in which this node did not lead, and abandoned a term.
	followed, abandoned int
	reachesVoters       bool
}

// voterCounts counts the voters by their condition. All counts except successors include this node, if it votes.
type voterCounts struct {
	all, reached int
	// served counts the voters that can use this node as their leader, or could not use another node either.
	served int
	// successors counts the voters with a working disk.
	successors int
}

func (m *Monitor) isFailing(l *link) bool { return l.isFailing() || m.isBrokenInbound(l) }

// isBlamed reports whether the members' reports locate a failing link's fault at this node. With packet loss, its
// links break and mend in turns.
func (m *Monitor) isBlamed() bool {
	if m.impaired.GetCause() != health.CauseLink || m.within(m.unmarked, graceRounds) {
		return false
	}
	return m.anyLink(m.isFailing)
}

func (m *Monitor) countVoters(raft Raft) (n voterCounts) {
	blamed := m.isBlamed()
	for node, votes := range raft.Voters() {
		if !votes {
			continue
		}
		n.all++
		l := m.links[node]
		if l == nil {
			n.reached++
			n.served++
			continue
		}
		if !m.isBroken(l) && l.err == nil {
			n.reached++
		}
		prefersOthers := (blamed || m.isFailing(l)) && l.condition.GetReachesVoters()
		if m.within(m.followed, breakRounds) || (m.within(l.called, breakRounds) && !prefersOthers) {
			n.served++
		}
		if m.within(l.heard, recentRounds) && !l.condition.GetDiskStalls() && !l.condition.GetDiskHangs() {
			n.successors++
		}
	}
	return n
}

// judgeLeadership abandons this node's term if another leader would serve the cluster better, and returns the reason.
// If all disks hang, the leader stays, because queries need no fsync.
func (m *Monitor) judgeLeadership(raft Raft, round time.Duration) (why string) {
	voters := m.countVoters(raft)
	majority := voters.all/2 + 1
	m.reachesVoters = voters.reached >= majority
	if !raft.Leads() {
		m.followed = m.round
		return ""
	}
	switch {
	case voters.all < minVoters || m.within(m.abandoned, abandonRounds):
		return ""
	case voters.served < majority:
		why = "most voters have no working link to this node"
	case m.diskHangs && m.diskStalls() && voters.successors >= majority:
		why = "this node's disk hangs"
	default:
		return ""
	}
	m.abandoned = m.round
	raft.Abandon(pauseRounds * round)
	return why
}
