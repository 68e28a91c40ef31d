package timing

import (
	"context"
	"time"
)

const (
	// JoinTokenLife is how long a join token may be used for the first time, and repeated.
	JoinTokenLife = time.Hour
	// ContactTimeout bounds a call that finds out whether a node can be reached.
	ContactTimeout = 3 * time.Second
	// DefaultFresh is Timing.Fresh in production.
	DefaultFresh = 3 * time.Second

	defaultElection = 2 * time.Second
)

// Timing has the node's intervals and time limits. If a field is zero, the value in its
// comment is used.
type Timing struct {
	// Heartbeat and Election are Raft's timeouts: 2s, because here heartbeats wait for
	// the disk. Lease is the leader's: 1s.
	Heartbeat, Election, Lease time.Duration
	// Commit is how often an idle leader sends its commit index to the followers. 50ms.
	Commit time.Duration
	// SnapshotInterval (30s), SnapshotThreshold (1024 entries) and TrailingLogs
	// (2048 entries) keep the log small.
	SnapshotInterval  time.Duration
	SnapshotThreshold uint64
	TrailingLogs      uint64
	// Report is how often a node sends its report to the leader. 1s.
	Report time.Duration
	// Round is how often the leader does its tasks if nothing has changed. 1s.
	Round time.Duration
	// Fresh is how long a node counts as live after it was heard. 3s.
	Fresh time.Duration
	// Wait is how long a change waits for the live nodes to apply it. 5s.
	Wait time.Duration
	// Stable is how long a node must be heard without a break to get a vote. 10s.
	Stable time.Duration
	// StableFew is the same among up to three nodes: until all of them vote, none may
	// fail. 0: it votes as soon as it follows the log.
	StableFew time.Duration
	// Pair is how long the second of two nodes must be heard without a break to get a vote:
	// then both are needed for every change. A third node that is to come has joined by
	// then: the tokens of `cluster init` last as long. 1h.
	Pair time.Duration
	// Spare is how long a voter is silent before another gets a vote in its
	// place. 1m.
	Spare time.Duration
	// Expire is how often the leader drops expired entries of the control state. 1h.
	Expire time.Duration
	// Batch is how often the leader moves slots, as many at a time as the receivers'
	// budgets of new series allow. A receiver creates the series of a batch at once, so
	// batches should be small. 500ms.
	Batch time.Duration
	// Upgrade is how long all members must support a newer cluster version before
	// it is used. 1m.
	Upgrade time.Duration
	// Patience is how long a leader may refuse every change because of a transfer before
	// Raft is started anew, and how long Raft's main loop may be silent before that is
	// logged. 10s.
	Patience time.Duration
	// Certificate is how long a member's certificate lasts. 30 days.
	Certificate time.Duration
	// Late is for how long a member may replace its certificate after it has expired:
	// a node that was away comes back by itself. 30 days.
	Late time.Duration
	// Silence is how long the newest data directory of a node must have been silent before an
	// older copy takes its place. 10m.
	Silence time.Duration
	// Hold is how long there must have been no leader before requests that need one
	// are refused at once, if too few voters are heard to elect one. 10s.
	Hold time.Duration
	// ClockStep is how long a forward step of the cluster time must last before data is deleted
	// by the new time. 1h.
	ClockStep time.Duration
	// Ask limits a change or a read that has no deadline. 15s.
	Ask time.Duration
	// MinInterval is the shortest interval of periodic jobs and retries that have no field here.
	// Simulations set it to save CPU time. 0: each job has its own interval.
	MinInterval time.Duration
}

// Interval returns the interval of a periodic job or retry that has the interval d in production.
func (t Timing) Interval(d time.Duration) time.Duration { return max(d, t.MinInterval) }

// Stretch returns the timeout of a wait for an election or a commit that has the timeout d in
// production. It grows with Election, and is never shorter than d.
func (t Timing) Stretch(d time.Duration) time.Duration { return d * max(t.Election/defaultElection, 1) }

// WithDefaults fills in the fields that are zero.
func (t Timing) WithDefaults() Timing {
	for _, d := range []struct {
		field *time.Duration
		value time.Duration
	}{
		{&t.Heartbeat, 2 * time.Second},
		{&t.Election, defaultElection},
		{&t.Lease, time.Second},
		{&t.Commit, 50 * time.Millisecond},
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

// Bound gives a deadline to a request that has none.
func (t Timing) Bound(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, t.Ask)
}
