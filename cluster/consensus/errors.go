package consensus

import "errors"

var (
	// ErrNoLeader means that there is no leader: changes and linearizable reads
	// wait, samples do not. A cluster.NoLeaderError wraps it.
	ErrNoLeader = errors.New("no leader")
	// ErrUnknownOutcome means that a change may have been made or not. It may be sent
	// again with the same request id: it is not made twice.
	ErrUnknownOutcome = errors.New("unknown outcome: the change may have been made")
	// ErrNotLeader means that another node leads.
	ErrNotLeader = errors.New("not the leader")
	// ErrClosed means that the node is closed.
	ErrClosed = errors.New("node is closed")
)
