package consensus

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

// A Raft follower checks for leader contact at random intervals of one to two heartbeat timeouts,
// and rejects pre-votes until its own check has failed. With a 2s timeout, a three-node cluster
// takes a median of 3.9s to replace a dead leader. This node therefore forces the check as soon as
// the leader has been silent for too long. The voters do so in turn, which avoids split votes: the
// second voter rejects the first because it has not checked yet, and then wins the election itself.
const (
	suspectDivisor  = 4  // the first voter checks for a dead leader 1/4 of the heartbeat timeout after that timeout expires
	turnDivisor     = 10 // each further voter checks for a dead leader 1/10 of the heartbeat timeout later
	pollsPerTimeout = 20 // how often per heartbeat timeout a follower checks a leader that has fallen silent
)

// SuspectLeader forces Raft's leader check whenever the leader has been silent for too long. It
// runs until ctx is done.
func SuspectLeader(ctx context.Context, e *Engine, heartbeat time.Duration, log *slog.Logger) {
	var checked time.Time // last leader contact after which a timeout check was forced, so that each silence causes only one
	check := func() {
		if e.Raft.State() != raft.Follower {
			return
		}
		_, leader := e.Raft.LeaderWithID()
		turn, votes := voterPosition(e.Servers(), leader, e.Local)
		contact := e.Raft.LastContact()
		if leader == "" || !votes || contact.Equal(checked) || time.Since(contact) < suspectAfter(heartbeat, turn) {
			return
		}
		checked = contact
		if err := e.CheckLeader(); err != nil {
			log.Warn("cannot force raft's leader check", "err", err)
		}
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(max(time.Until(e.Raft.LastContact().Add(suspectAfter(heartbeat, 0))), heartbeat/pollsPerTimeout, time.Millisecond)):
			check()
		}
	}
}

// suspectAfter returns how long the leader must be silent before a voter forces Raft to check for a
// heartbeat timeout. Voters do so one after another, in the order given by the turn parameter.
func suspectAfter(heartbeat time.Duration, turn int) time.Duration {
	return heartbeat + heartbeat/suspectDivisor + time.Duration(turn)*heartbeat/turnDivisor
}

// voterPosition returns the local server's position among the voters other than the leader, sorted by ID,
// and whether it is such a voter.
func voterPosition(servers []raft.Server, leader, local raft.ServerID) (turn int, votes bool) {
	var voters []raft.ServerID
	for _, s := range servers {
		if s.Suffrage == raft.Voter && s.ID != leader {
			voters = append(voters, s.ID)
		}
	}
	slices.SortFunc(voters, func(a, b raft.ServerID) int { return strings.Compare(string(a), string(b)) })
	turn = slices.Index(voters, local)
	return max(turn, 0), turn >= 0
}

// CheckLeader makes Raft check immediately whether the leader's heartbeat has timed out. Raft does
// so when the timeout is reduced, so CheckLeader reduces and then restores it. It has no effect on
// a follower that is in contact with its leader.
func (e *Engine) CheckLeader() error {
	was := e.Raft.ReloadableConfig()
	shorter := was
	shorter.HeartbeatTimeout -= time.Millisecond
	if err := e.Raft.ReloadConfig(shorter); err != nil {
		return fmt.Errorf("shorten the heartbeat timeout: %w", err)
	}
	if err := e.Raft.ReloadConfig(was); err != nil {
		return fmt.Errorf("restore the heartbeat timeout: %w", err)
	}
	return nil
}
