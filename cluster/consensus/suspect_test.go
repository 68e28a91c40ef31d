package consensus

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestVotersTakeTurnsInSuspecting(t *testing.T) {
	servers := []raft.Server{
		{ID: "d/4", Suffrage: raft.Voter},
		{ID: "b/2", Suffrage: raft.Voter},
		{ID: "a/1", Suffrage: raft.Voter},
		{ID: "c/3", Suffrage: raft.Nonvoter},
	}
	for _, c := range []struct {
		leader, local raft.ServerID
		turn          int
		votes         bool
	}{
		{"b/2", "a/1", 0, true},
		{"b/2", "d/4", 1, true},
		{"a/1", "b/2", 0, true},
		{"", "d/4", 2, true},
		{"b/2", "c/3", 0, false},
		{"b/2", "e/5", 0, false},
	} {
		if turn, votes := voterPosition(servers, c.leader, c.local); turn != c.turn || votes != c.votes {
			t.Errorf("under %q the turn of %s is %d, %v, want %d, %v", c.leader, c.local, turn, votes, c.turn, c.votes)
		}
	}
	first, second := suspectAfter(2*time.Second, 0), suspectAfter(2*time.Second, 1)
	if first != 2500*time.Millisecond || second != 2700*time.Millisecond {
		t.Errorf("a leader is suspected after %v and %v", first, second)
	}
}

// Forcing a check on a live leader changes neither the term nor Raft's configuration.
func TestCheckingALeaderThatLivesChangesNothing(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a", "b", "c")
		b.start(time.Minute, false)
		b.elect("a", "b")
		b.apply("a", "one")
		testkit.Until(t, "b applied one, and is of the leader's term", func() bool { return b.nodes["b"].fsm.has("one") })
		e := &Engine{Raft: b.nodes["b"].raft}
		roomy := e.Raft.ReloadableConfig() // raise the timeouts, because Raft rejects a heartbeat timeout shorter than the lease
		roomy.HeartbeatTimeout, roomy.ElectionTimeout = 2*time.Minute, 2*time.Minute
		if err := e.Raft.ReloadConfig(roomy); err != nil {
			t.Fatal(err)
		}
		was, term := e.Raft.ReloadableConfig(), e.Raft.CurrentTerm()
		for range 20 {
			if err := e.CheckLeader(); err != nil {
				t.Fatal(err)
			}
		}
		b.apply("a", "two")
		testkit.Until(t, "b applied two", func() bool { return b.nodes["b"].fsm.has("two") })
		if got := e.Raft.ReloadableConfig(); got != was {
			t.Errorf("Raft is told %+v, was told %+v", got, was)
		}
		if got := e.Raft.CurrentTerm(); got != term {
			t.Errorf("term %d, want %d", got, term)
		}
		if s := e.Raft.State(); s != raft.Follower {
			t.Errorf("b is a %s now", s)
		}
	})
}
