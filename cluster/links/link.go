package links

import (
	"context"
	"errors"
	"maps"
	"math/bits"
	"strings"
	"syscall"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A link is broken when outageRounds of the last windowRounds lack a response, until at most mendRounds do.
const (
	windowRounds = 15
	// outageRounds exceeds the ten seconds for which TCP BBR almost stops a connection whose round-trip time has jumped.
	outageRounds = 13
	// breakRounds is the time without any message after which a member counts as unreachable.
	breakRounds = 10
	mendRounds  = 2
	// failingRounds is the time without a failure after which a broken link is about to be mended. It is well below
	// graceRounds, so that a node that resumes from a pause stays ready.
	failingRounds = 2
)

// A link with minOutages separate outages in the last 64 rounds is intermittent, as with packet loss. It also breaks
// when lossRounds of the last lossWindowRounds lack a response. It is not mended, because it seems to improve whenever
// its node leaves the load balancer.
const (
	minOutages       = 3
	lossWindowRounds = 30
	lossRounds       = 12
	// lossFailingRounds replaces failingRounds for an intermittent link.
	lossFailingRounds = 5
)

var errNoResponse = errors.New("no response")

// link holds the results of the pings to and from one member.
type link struct {
	process   uint64
	condition *clusterpb.Condition // nil until the member's process has sent it
	// heard is the round of the member's last message, and called the round of its last request.
	heard, called int
	// vouchingSince and vouched are the rounds of the first and last of its latest consecutive messages with a vouch.
	vouchingSince, vouched int
	// refusedSince is the round in which its machine began to refuse connections.
	refusedSince int
	// running is true if the leader's last list had the member as working or impaired.
	running bool

	pinging   bool
	responded bool   // in the current round
	err       error  // of the last ping; nil while the member responds
	missed    uint64 // one bit for each recent round without a response
	broken    bool

	// awaited is canceled when queries stop waiting for the member.
	awaited context.Context
	skip    context.CancelFunc
}

// setProcess forgets the failures of a member that has restarted.
func (l *link) setProcess(process uint64) {
	if process == l.process {
		return
	}
	l.process = process
	l.condition = nil
	l.missed = 0
	l.broken = false
}

func (l *link) endRound() {
	l.missed <<= 1
	if !l.responded {
		l.missed |= 1
	}
	if l.pinging {
		l.err = errNoResponse
	}
	l.responded = false
	intermittent := l.isIntermittent()
	if l.broken {
		l.broken = l.missedIn(windowRounds) > mendRounds || intermittent
		return
	}
	l.broken = l.missedIn(windowRounds) >= outageRounds || (intermittent && l.missedIn(lossWindowRounds) >= lossRounds)
}

func (l *link) isIntermittent() bool {
	outages := bits.OnesCount64(l.missed &^ (l.missed << 1))
	return outages >= minOutages
}

// missedIn returns how many of the last rounds lack a response.
func (l *link) missedIn(rounds int) int { return bits.OnesCount64(l.missed & (1<<rounds - 1)) }

// isLossy reports whether the link has had more than occasional failures.
func (l *link) isLossy() bool { return l.missedIn(lossWindowRounds) > mendRounds }

// isFailing reports whether the link is broken, and not just waiting to be mended.
func (l *link) isFailing() bool {
	if l.isIntermittent() {
		return l.broken && l.missedIn(lossFailingRounds) > 0
	}
	return l.broken && l.missedIn(failingRounds) > 0
}

// isRefused reports whether the member's machine responds, but its process does not run. gRPC keeps only the
// error's text.
func (l *link) isRefused() bool {
	return l.err != nil && strings.Contains(l.err.Error(), syscall.ECONNREFUSED.Error())
}

func (l *link) setSkipped(skipped bool) {
	switch {
	case skipped:
		l.skip()
	case l.awaited == nil || l.awaited.Err() != nil:
		l.awaited, l.skip = context.WithCancel(context.Background())
	}
}

// judgeLinks ends a round, and returns the members to ping in the next.
func (m *Monitor) judgeLinks(st *state.State) (due []string) {
	maps.DeleteFunc(m.links, func(node string, _ *link) bool { return st.Member(node) == nil })
	slow := 0
	for _, member := range st.Members() {
		node := member.GetName()
		if node == m.cfg.Name {
			continue
		}
		l := m.links[node]
		if l == nil {
			l = &link{heard: m.round, called: m.round, vouched: never, responded: true, err: errNoResponse}
			l.setSkipped(false)
			m.links[node] = l
		}
		l.endRound()
		if m.isSlow(l) {
			slow++
		}
		if !l.pinging {
			l.pinging = true
			due = append(due, node)
		}
	}
	for _, l := range m.links {
		l.setSkipped(m.isSlow(l) && 2*slow < len(st.Members()))
	}
	return due
}

func (m *Monitor) anyLink(matches func(*link) bool) bool {
	for _, l := range m.links {
		if matches(l) {
			return true
		}
	}
	return false
}

// isSlow reports whether a read from the member would probably have to wait. Reads from a stopped process fail at once.
func (m *Monitor) isSlow(l *link) bool {
	if l.isRefused() {
		return false
	}
	overdue := l.err != nil && l.missedIn(1) > 0
	return overdue || m.isBroken(l) || l.condition.GetDiskStalls() || l.condition.GetStale()
}

// isBroken reports whether a link is broken in either direction.
func (m *Monitor) isBroken(l *link) bool { return l.broken || m.isBrokenInbound(l) }

func (m *Monitor) isBrokenInbound(l *link) bool {
	return l.condition.GetUnreachableProcess() == m.cfg.Process && m.within(l.heard, breakRounds)
}

// Awaited returns a context that is done as soon as the member is one of a minority that would delay reads.
func (m *Monitor) Awaited(node string) context.Context {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l := m.links[node]; l != nil {
		return l.awaited
	}
	return context.Background()
}

// faultOf describes the link to a member, or returns nil if the link and the member's disk work.
func (m *Monitor) faultOf(node string) *clusterpb.Link {
	l := m.links[node]
	if l.err == nil && !l.isLossy() && !m.isBroken(l) && !l.condition.GetDiskHangs() {
		return nil
	}
	fault := &clusterpb.Link{
		Node:          node,
		Process:       l.process,
		Broken:        l.broken,
		Lossy:         l.isLossy(),
		BrokenInbound: m.isBrokenInbound(l),
		DiskHangs:     l.condition.GetDiskHangs(),
	}
	if l.err != nil {
		fault.Error = l.err.Error()
	}
	return fault
}
