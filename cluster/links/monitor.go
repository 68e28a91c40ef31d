package links

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// membersPerRound limits the rate of pings. Larger clusters have proportionally longer rounds.
	membersPerRound = 30
	// recentRounds is the maximum age of a message that describes the present, and the timeout of a ping.
	recentRounds = 3
	// maxReportedLinks limits the size of a heartbeat.
	maxReportedLinks = 32
	// never is the round of an event that has not happened.
	never = -1 << 30
)

// Config configures a Monitor. All fields are required, and only Ping may block.
type Config struct {
	Name    string
	Process uint64
	// Round is the duration of a round in a small cluster.
	Round   time.Duration
	State   func() *state.State
	Applied func() uint64
	// Stall returns the age of the oldest unfinished disk operation.
	Stall func() time.Duration
	// Ping sends this node's condition to a member, and returns the member's.
	Ping func(ctx context.Context, node string, own *clusterpb.Condition) (*clusterpb.Condition, error)
	Log  *slog.Logger
}

// Monitor pings the members, and judges this node by the results.
type Monitor struct {
	cfg Config
	// missing is a revision that this node should have applied by now. Every write request reads it.
	missing atomic.Uint64

	mu    sync.Mutex
	round int
	links map[string]*link
	disk
	readiness
	leadership
}

// New returns a Monitor. Call Run to start it.
func New(cfg Config) *Monitor {
	return &Monitor{
		cfg:        cfg,
		links:      map[string]*link{},
		readiness:  readiness{peerVouched: never, peerLed: never, isolated: never},
		leadership: leadership{abandoned: never},
	}
}

// Run pings the members until ctx is done.
func (m *Monitor) Run(ctx context.Context, raft Raft) {
	var running sync.WaitGroup
	defer running.Wait()
	var last time.Time
	timing.Every(ctx, m.cfg.Round, func() {
		st := m.cfg.State()
		length := m.cfg.Round * time.Duration(1+(len(st.Members())-1)/membersPerRound)
		if time.Since(last) < length-m.cfg.Round/2 { // also skips the tick that follows a delayed one
			return
		}
		last = time.Now()
		m.mu.Lock()
		defer m.mu.Unlock()
		m.round++
		m.judgeDisk(length)
		for _, node := range m.judgeLinks(st) {
			running.Go(func() { m.ping(ctx, node, recentRounds*length) })
		}
		// The log may be on the disk that hangs.
		if why := m.judgeLeadership(raft, length); why != "" {
			running.Go(func() { m.cfg.Log.Error("abandoning leadership", "why", why) })
		}
		before := m.withdrawal.GetReason()
		m.judgeReadiness(st)
		if why := m.withdrawal.GetReason(); (why == "") != (before == "") {
			running.Go(func() { m.logWithdrawal(why) })
		}
	})
}

func (m *Monitor) logWithdrawal(why string) {
	if why == "" {
		m.cfg.Log.Info("node is no longer impaired")
		return
	}
	m.cfg.Log.Warn("node is impaired and not ready", "why", why)
}

// within reports whether a round was at most n rounds ago.
func (m *Monitor) within(round, n int) bool { return m.round-round <= n }

func (m *Monitor) ping(ctx context.Context, node string, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	condition, err := m.cfg.Ping(ctx, node, m.ConditionFor(node))
	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.links[node]
	if l == nil {
		return
	}
	l.pinging = false
	if !l.isRefused() {
		l.refusedSince = m.round
	}
	l.err = err
	if err == nil {
		l.responded = true
		m.hear(l, condition)
		if !m.isSlow(l) {
			l.setSkipped(false)
		}
	}
}

// Called records a ping or a heartbeat from a member. The condition may be nil.
func (m *Monitor) Called(node string, condition *clusterpb.Condition) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l := m.links[node]; l != nil {
		l.called = m.round
		m.hear(l, condition)
	}
}

func (m *Monitor) hear(l *link, c *clusterpb.Condition) {
	l.heard = m.round
	if c == nil {
		return
	}
	l.setProcess(c.GetProcess())
	if !l.condition.GetVouches() {
		l.vouchingSince = m.round
	}
	l.condition = c
	if c.GetClusterIncarnation() == m.incarnation { // a recovery may reuse revisions
		m.hearPeer(l, c)
	}
}

// ConditionFor returns this node's condition for a ping to a member, or for a response to it.
func (m *Monitor) ConditionFor(node string) *clusterpb.Condition {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := &clusterpb.Condition{
		Process:            m.cfg.Process,
		ClusterIncarnation: m.cfg.State().Cluster().GetIncarnation(),
		Applied:            max(m.cfg.Applied(), m.leaderApplied),
		DiskStalls:         m.diskStalls(),
		DiskHangs:          m.diskHangs,
		Stale:              m.missingRevision() != 0,
		HasLeader:          m.hasLeader(),
		Vouches:            m.hasLeader() && m.vouches,
		ReachesVoters:      m.reachesVoters,
	}
	if l := m.links[node]; l != nil && l.isFailing() {
		c.UnreachableProcess = l.process
	}
	return c
}

// SelfCheck returns the findings for a heartbeat.
func (m *Monitor) SelfCheck() *clusterpb.SelfCheck {
	m.mu.Lock()
	defer m.mu.Unlock()
	check := &clusterpb.SelfCheck{DiskHangs: m.diskHangs, MissingRevision: m.missingRevision()}
	check.Truncated = len(m.links)+1 != len(m.cfg.State().Members())
	for _, node := range slices.Sorted(maps.Keys(m.links)) {
		if fault := m.faultOf(node); fault != nil {
			check.FaultyLinks = append(check.FaultyLinks, fault)
		}
	}
	if len(check.FaultyLinks) > maxReportedLinks {
		check.FaultyLinks = check.FaultyLinks[:maxReportedLinks]
		check.Truncated = true
	}
	return check
}
