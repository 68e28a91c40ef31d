package consensus

import (
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

var errAbandoned = errors.New("this node has abandoned its term")

// abandonment records that this node has given up the leadership of a term.
type abandonment struct {
	term uint64
	// until is the end of the period in which the node stays out of elections.
	until time.Time
}

// Abandon ends this node's leadership, and keeps it out of elections for some time. It only drops messages,
// which Raft tolerates. Unlike a transfer, it therefore needs neither the disk nor Raft's main loop.
func (e *Engine) Abandon(pause time.Duration) {
	e.transport.abandoned.Store(&abandonment{term: e.Raft.CurrentTerm(), until: time.Now().Add(pause)})
}

func (t *transport) hasAbandoned(term uint64) bool {
	a := t.abandoned.Load()
	return a != nil && term <= a.term
}

// avoidsElections reports whether this node neither requests nor grants pre-votes. With a hung disk it could grant a
// pre-vote but not the vote, which would waste the first election.
func (t *transport) avoidsElections() bool {
	a := t.abandoned.Load()
	return a != nil && time.Now().Before(a.until)
}

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, at raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if t.avoidsElections() {
		return errAbandoned
	}
	return t.NetworkTransport.RequestPreVote(id, at, req, resp)
}

// InstallSnapshot implements raft.Transport.
func (t *transport) InstallSnapshot(id raft.ServerID, at raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if t.hasAbandoned(req.Term) {
		return errAbandoned
	}
	return t.NetworkTransport.InstallSnapshot(id, at, req, resp, data)
}
