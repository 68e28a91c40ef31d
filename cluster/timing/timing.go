package timing

import (
	"context"
	"time"
)

const (
	// JoinTokenLife is how long a join token is valid, both for its first use and for retries.
	JoinTokenLife = time.Hour
	// ContactTimeout is the timeout of a call that checks whether a node is reachable.
	ContactTimeout = 3 * time.Second
	// DefaultFresh is the default value of Timing.Fresh.
	DefaultFresh = 3 * time.Second

	defaultElection = 2 * time.Second
)

// Timing holds the node's intervals and timeouts. A zero field selects the default.
type Timing struct {
	// Heartbeat and Election are Raft's timeouts. They default to 2s because Raft heartbeats wait
	// for the disk in muster. Lease is Raft's leader lease timeout. Default 1s.
	Heartbeat, Election, Lease time.Duration
	// Commit is how often an idle leader sends its commit index to the followers. A change does not wait
	// for it, and each message wakes up a node. Default 400ms.
	Commit time.Duration
	// SnapshotInterval (default 30s), SnapshotThreshold (1024 entries) and TrailingLogs (2048
	// entries) control the compaction of the Raft log.
	SnapshotInterval  time.Duration
	SnapshotThreshold uint64
	TrailingLogs      uint64
	// Report is how often a node sends its health report to the leader. Default 1s.
	Report time.Duration
	// Round is how often the leader runs its tasks when nothing has changed. Default 1s.
	Round time.Duration
	// Fresh is how long a node counts as live after its last contact. Default 3s.
	Fresh time.Duration
	// Wait is how long a state change waits for the live nodes to apply it. Default 5s.
	Wait time.Duration
	// Stable is how long a node must be continuously live before it becomes a voter. Default 10s.
	Stable time.Duration
	// StableFew replaces Stable, the time that a node must be live before it becomes a voter, in
	// clusters of up to three nodes, which tolerate no failure until all three vote. By default
	// such a node becomes a voter as soon as it has caught up with the Raft log.
	StableFew time.Duration
	// Pair is how long the second node of a two-node cluster must be continuously live before it
	// becomes a voter, after which every change needs both nodes. The default of 1h is the lifetime
	// of the tokens from `cluster init`, so a planned third node will have joined by then.
	Pair time.Duration
	// Spare is how long a voter may be unreachable before another node replaces it as a voter.
	// Default 1m.
	Spare time.Duration
	// Expire is how often the leader drops expired entries from the control state. Default 1h.
	Expire time.Duration
	// Batch is how often the leader moves a batch of slots to other stores. A store creates the
	// series of all slots that it gains in a batch at once, so batches should be small and
	// frequent. Default 500ms.
	Batch time.Duration
	// Upgrade is how long all members must support a newer cluster version before it is activated.
	// Default 1m.
	Upgrade time.Duration
	// Patience is how long a leadership transfer may block all changes before Raft is restarted,
	// and how long Raft's main loop may be unresponsive before that is logged. Default 10s.
	Patience time.Duration
	// Certificate is the lifetime of a member's certificate. Default 30 days.
	Certificate time.Duration
	// Late is how long after expiry a member may still renew its certificate, so that a node that
	// was down rejoins without an operator. Default 30 days.
	Late time.Duration
	// Silence is how long a node that runs on the newest copy of its data directory must be unreachable
	// before a process with an older copy of that directory may take its place. Default 10m.
	Silence time.Duration
	// Hold is how long the cluster must be leaderless before requests that need a leader fail fast,
	// provided that too few voters are reachable for an election. Default 10s.
	Hold time.Duration
	// ClockStep is how long a forward jump of the cluster time must persist before retention uses
	// the new time. Default 1h.
	ClockStep time.Duration
	// Ask is the timeout of a state change or read that has no deadline. Default 15s.
	Ask time.Duration
	// MinInterval is a lower bound for the intervals of periodic jobs and retries that have no
	// field in Timing. Simulations set it to save CPU time. Zero means no bound.
	MinInterval time.Duration
}

// Interval returns the interval of a periodic job or retry: its production interval d, raised to
// MinInterval.
func (t Timing) Interval(d time.Duration) time.Duration { return max(d, t.MinInterval) }

// Stretch scales d, the production timeout for an election or a commit, in proportion to Election.
// The result is never shorter than d.
func (t Timing) Stretch(d time.Duration) time.Duration { return d * max(t.Election/defaultElection, 1) }

// WithDefaults returns t with its zero fields set to their defaults.
func (t Timing) WithDefaults() Timing {
	for _, d := range []struct {
		field *time.Duration
		value time.Duration
	}{
		{&t.Heartbeat, 2 * time.Second},
		{&t.Election, defaultElection},
		{&t.Lease, time.Second},
		{&t.Commit, 400 * time.Millisecond},
		{&t.SnapshotInterval, 30 * time.Second},
		{&t.Report, time.Second},
		{&t.Round, time.Second},
		{&t.Fresh, DefaultFresh},
		{&t.Wait, 5 * time.Second},
		{&t.Stable, 10 * time.Second},
		{&t.Pair, JoinTokenLife},
		{&t.Spare, time.Minute},
		{&t.Expire, time.Hour},
		{&t.Batch, 500 * time.Millisecond},
		{&t.Upgrade, time.Minute},
		{&t.Patience, 10 * time.Second},
		{&t.Certificate, 30 * 24 * time.Hour},
		{&t.Late, 30 * 24 * time.Hour},
		{&t.Silence, 10 * time.Minute},
		{&t.Hold, 10 * time.Second},
		{&t.ClockStep, time.Hour},
		{&t.Ask, 15 * time.Second},
	} {
		if *d.field == 0 {
			*d.field = d.value
		}
	}
	if t.SnapshotThreshold == 0 {
		t.SnapshotThreshold = 1024
	}
	if t.TrailingLogs == 0 {
		t.TrailingLogs = 2048
	}
	return t
}

// Bound applies the default timeout to a context that has no deadline.
func (t Timing) Bound(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, t.Ask)
}
