package consensus

import "errors"

var (
	// ErrNoLeader means that the cluster has no leader. This blocks state changes and linearizable
	// reads, but not sample writes. cluster.NoLeaderError wraps it.
	ErrNoLeader = errors.New("no leader")
	// ErrUnknownOutcome means that a change may or may not have been applied. Retrying with the
	// same request ID is safe: the change is applied at most once.
	ErrUnknownOutcome = errors.New("unknown outcome: the change may have been made")
	// ErrNotLeader means that another node is the leader.
	ErrNotLeader = errors.New("not the leader")
	// ErrClosed means that the node is closed.
	ErrClosed = errors.New("node is closed")
)
