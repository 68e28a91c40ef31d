package consensus

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/timing"
)

// A follower of Raft checks whether it still hears its leader at intervals of its own,
// one to two heartbeat timeouts long, and refuses another's pre-vote until it has
// checked: with a timeout of two seconds a dead leader of three nodes is replaced after
// 3.9 s in the median. So this node has Raft check as soon as the leader is silent for
// too long. The voters do so one after the other: the first is refused by the second,
// which has not checked yet, the second wins, and two do not meet in one election.
const (
	suspectParts = 4  // a leader is suspected a quarter of the timeout after it
	turnParts    = 10 // between two voters' turns lies a tenth of it
	lookParts    = 20 // how often a node looks
)

// SuspectLeader has Raft check its leader when that is silent for too long.
func SuspectLeader(ctx context.Context, e *Engine, heartbeat time.Duration, log *slog.Logger) {
	var checked time.Time // the contact after which Raft was made to check
	timing.Every(ctx, max(heartbeat/lookParts, time.Millisecond), func() {
		if e.Raft.State() != raft.Follower {
			return
		}
		_, leader := e.Raft.LeaderWithID()
		turn, votes := turnOf(e.Servers(), leader, e.Local)
		contact := e.Raft.LastContact()
		if leader == "" || !votes || contact.Equal(checked) || time.Since(contact) < suspectAfter(heartbeat, turn) {
			return
		}
		checked = contact
		if err := e.CheckLeader(); err != nil {
			log.Warn("raft cannot be made to check its leader", "err", err)
		}
	})
}

// suspectAfter is how long the voter of that turn hears nothing before it has Raft check.
func suspectAfter(heartbeat time.Duration, turn int) time.Duration {
	return heartbeat + heartbeat/suspectParts + time.Duration(turn)*heartbeat/turnParts
}

// turnOf is the node's place among the voters that do not lead, by their ids,
// and whether it is one of them.
func turnOf(servers []raft.Server, leader, local raft.ServerID) (turn int, votes bool) {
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

// CheckLeader has Raft judge at once whether its leader is silent for longer than the
// heartbeat timeout: it does when that timeout becomes shorter. Afterwards the timeout
// is as it was. A follower that hears its leader does nothing.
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
