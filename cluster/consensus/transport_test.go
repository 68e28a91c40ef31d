package consensus

import (
	"errors"
	"maps"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// deposeUnnoticed simulates a paused leader. Node b takes over from node a, which receives only b's
// heartbeats and is then asked to apply a command. It returns the commands applied by all three
// nodes and the error from node a.
func deposeUnnoticed(t *testing.T, plain bool) (histories []map[uint64]string, answer error) {
	b := newRaftBed(t, "a", "b", "c")
	b.start(time.Minute, plain)
	b.elect("a", "c")
	b.apply("a", "one")
	for _, name := range []string{"b", "c"} {
		testkit.Until(t, name+" applied one", func() bool { return b.nodes[name].fsm.has("one") })
	}

	b.nodes["a"].trans.cut.Store(raft.ServerID("b"), true)
	b.nodes["a"].trans.cut.Store(raft.ServerID("c"), true)
	b.nodes["b"].trans.beating.Store(raft.ServerID("a"), true)
	b.nodes["c"].trans.beating.Store(raft.ServerID("a"), true)
	b.elect("b", "c")
	testkit.Until(t, "a hears of the new term", func() bool {
		b.nodes["b"].raft.VerifyLeader() // VerifyLeader makes node b send a heartbeat immediately
		return b.nodes["a"].raft.CurrentTerm() == b.nodes["b"].raft.CurrentTerm()
	})

	last := b.nodes["a"].raft.LastIndex()
	ghost := b.nodes["a"].raft.Apply([]byte("ghost"), 20*time.Second)
	refused := make(chan error, 1)
	go func() { refused <- ghost.Error() }()
	if plain { // with the Raft library's heartbeat fast path, the deposed leader logs the command and never responds
		testkit.Until(t, "a logged the ghost", func() bool { return b.nodes["a"].raft.LastIndex() > last })
	} else {
		answer = <-refused
	}
	b.apply("b", "two")

	b.nodes["a"].trans.cut.Clear()
	b.nodes["b"].trans.beating.Clear()
	b.nodes["c"].trans.beating.Clear()
	b.apply("b", "three")
	for name, n := range b.nodes {
		testkit.Until(t, name+" applied three", func() bool { return n.fsm.has("three") })
	}
	if plain {
		answer = <-refused
	}
	for _, name := range []string{"a", "b", "c"} {
		histories = append(histories, b.nodes[name].fsm.read())
	}
	return histories, answer
}

func TestDeposedLeaderCommitsNothing(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		histories, answer := deposeUnnoticed(t, false)
		if !errors.Is(answer, raft.ErrNotLeader) && !errors.Is(answer, raft.ErrLeadershipLost) {
			t.Errorf("the deposed leader answered %v, want that it is no leader", answer)
		}
		for _, h := range histories[1:] {
			if !maps.Equal(h, histories[0]) {
				t.Errorf("histories differ: %v", histories)
			}
		}
		for _, command := range histories[0] {
			if command == "ghost" {
				t.Errorf("a command of the deposed leader was committed: %v", histories[0])
			}
		}
	})
}

// TestHeartbeatFastPathDiverges demonstrates the library bug that SetHeartbeatHandler works around.
// If the test fails, the library has been fixed.
func TestHeartbeatFastPathDiverges(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		if os.Getenv("MUSTER_TEST_RAFT_FAST_PATH") == "" {
			t.Skip("shows a fault of the library; set MUSTER_TEST_RAFT_FAST_PATH=1 after an upgrade of hashicorp/raft")
		}
		histories, _ := deposeUnnoticed(t, true)
		if maps.Equal(histories[0], histories[1]) && maps.Equal(histories[0], histories[2]) {
			t.Errorf("no divergence: %v", histories)
		}
	})
}

func TestTransportKeepsPreVote(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a")
		var trans raft.Transport = newTransport(b.nodes["a"].door, "a", nil, nil)
		if _, ok := trans.(raft.WithPreVote); !ok {
			t.Error("the transport hides pre-vote from Raft")
		}
		if got := trans.LocalAddr(); got != "a" {
			t.Errorf("local address %q, want the node's name", got)
		}
		if err := trans.(raft.WithClose).Close(); err != nil {
			t.Error(err)
		}
	})
}

func TestVerifyLeaderCountsNonvotersAndBarrierDoesNot(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a", "b", "c", "n")
		b.start(time.Minute, false, "n")
		b.elect("a", "b")
		b.apply("a", "one")
		testkit.Until(t, "n applied one", func() bool { return b.nodes["n"].fsm.has("one") })

		leader := b.nodes["a"]
		leader.trans.cut.Store(raft.ServerID("b"), true)
		leader.trans.cut.Store(raft.ServerID("c"), true)
		if err := leader.raft.VerifyLeader().Error(); err != nil {
			t.Errorf("VerifyLeader = %v: the library has changed, it used to count the non-voter", err)
		}
		// Barrier's timeout applies only to enqueueing, so wait for its future in a goroutine.
		barrier := make(chan error, 1)
		future := leader.raft.Barrier(time.Second)
		go func() { barrier <- future.Error() }()
		beats := leader.trans.beats.Load()
		testkit.Until(t, "three more heartbeats of the non-voter", func() bool {
			leader.raft.VerifyLeader()
			return leader.trans.beats.Load() >= beats+3
		})
		select {
		case err := <-barrier:
			t.Errorf("Barrier returned %v without a quorum of voters", err)
		default:
		}
		leader.trans.cut.Clear()
		if err := <-barrier; err != nil && !errors.Is(err, raft.ErrLeadershipLost) {
			t.Errorf("Barrier with the voters back: %v", err)
		}
	})
}

func TestRaftFollowsANodeToItsNewAddress(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a", "b", "c")
		b.start(time.Minute, false)
		b.elect("a", "b")
		b.apply("a", "one")

		// Restart node c's Raft on a new port.
		c := b.nodes["c"]
		if err := c.raft.Shutdown().Error(); err != nil {
			t.Fatal(err)
		}
		c.door.Close()
		b.openDoor(c)
		trans := newTransport(c.door, "c", nil, nil)
		t.Cleanup(func() { _ = trans.Close() })
		served := make(chan struct{})
		go func() {
			defer close(served)
			rpc := <-trans.Consumer()
			rpc.Respond(&raft.AppendEntriesResponse{}, nil)
		}()
		testkit.Until(t, "the leader reaches c at its new address", func() bool {
			b.nodes["a"].raft.VerifyLeader()
			select {
			case <-served:
				return true
			default:
				return false
			}
		})
	})
}

func TestARemovedNodeIsDisconnected(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a", "b", "c")
		b.start(time.Minute, false)
		b.elect("a", "b")
		b.apply("a", "one")
		testkit.Until(t, "c applied one", func() bool { return b.nodes["c"].fsm.has("one") })

		b.remove("c")
		term := b.nodes["a"].raft.CurrentTerm()
		vote := &raft.RequestVoteRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("c"), Addr: []byte("c")},
			Term:      term + 5, LastLogIndex: 1 << 20, LastLogTerm: term + 4, LeadershipTransfer: true,
		}
		if err := b.nodes["c"].trans.RequestVote("a", "a", vote, &raft.RequestVoteResponse{}); err == nil {
			t.Error("a removed node was asked for its opinion")
		}
		b.apply("a", "two")
		if got := b.nodes["a"].raft.CurrentTerm(); got != term {
			t.Errorf("term %d, want %d: a removed node raised it", got, term)
		}
		if b.nodes["c"].fsm.has("two") {
			t.Error("a removed node was told a new command")
		}
	})
}

func TestRaftStartsAgainOnTheSameDoor(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a", "b")
		for range 2 {
			b.start(time.Minute, false)
			b.elect("a", "b")
			b.apply("a", "one")
			testkit.Until(t, "b applied one", func() bool { return b.nodes["b"].fsm.has("one") })
			for _, n := range b.nodes {
				if err := n.raft.Shutdown().Error(); err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

func TestTransportRefusesAnImpostor(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a", "b", "c")
		b.start(time.Minute, false)
		b.mu.Lock()
		b.nodes["b"], b.nodes["c"] = b.nodes["c"], b.nodes["b"] // swap the addresses, so that dialing node b reaches node c
		b.mu.Unlock()
		s := stream{Listener: b.nodes["a"].door.Listener(door.ProtocolRaft), door: b.nodes["a"].door, local: "a"}
		conn, err := s.Dial("b", 10*time.Second)
		if err == nil {
			_ = conn.Close()
			t.Fatal("c passed for b")
		}
		if !strings.Contains(err.Error(), "reached node c, want b") {
			t.Errorf("error %q does not say who answered", err)
		}
	})
}

func TestAppendsAreNotPipelined(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a", "b")
		trans := newTransport(b.nodes["a"].door, "a", nil, nil)
		t.Cleanup(func() { _ = trans.Close() })
		if _, err := trans.AppendEntriesPipeline(raft.ServerID("b"), raft.ServerAddress("b")); !errors.Is(err, raft.ErrPipelineReplicationNotSupported) {
			t.Errorf("a pipeline that may hang: %v", err)
		}
	})
}

// A node that discarded its log and vote, or reuses the name of such a node, is a different Raft
// server and gets no vote requests for the old ID.
func TestAFormerServerGetsNoVoteRequests(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a", "b")
		asked := newTransport(b.nodes["a"].door, "a/01/7", nil, nil)
		asking := newTransport(b.nodes["b"].door, "b/02", nil, nil)
		end := make(chan struct{})
		var wait sync.WaitGroup
		wait.Go(func() {
			for {
				select {
				case rpc := <-asked.Consumer():
					rpc.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
				case <-end:
					return
				}
			}
		})
		for id, want := range map[raft.ServerID]bool{"a/01/7": true, "a/01": false, "a/02/7": false, "a": true} {
			var answer raft.RequestVoteResponse
			err := asking.RequestVote(id, "a", &raft.RequestVoteRequest{}, &answer)
			if answer.Granted != want {
				t.Errorf("asked for the vote of %s: %+v, %v", id, answer, err)
			}
		}
		close(end)
		wait.Wait()
		if err := errors.Join(asking.Close(), asked.Close()); err != nil {
			t.Error(err)
		}
	})
}

// Each error that Raft sees doubles its backoff, so a restarted node would receive changes up to
// ten seconds late.
func TestEntriesForAServerThatIsAwayAreRepeatedWithoutErrors(t *testing.T) {
	ends := map[string]func(a *raftBedNode) error{
		"it is removed":     func(a *raftBedNode) error { return a.raft.RemoveServer("c", 0, 0).Error() },
		"another one leads": func(a *raftBedNode) error { return a.raft.LeadershipTransferToServer("b", "b").Error() },
		"a transfer begins": func(a *raftBedNode) error { a.trans.transfer("c"); return nil },
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newRaftBed(t, "a", "b", "c")
				b.start(time.Minute, false)
				b.elect("a", "b")
				a := b.nodes["a"]
				b.apply("a", "one")
				b.nodes["c"].door.Close()
				b.apply("a", "two")
				testkit.Until(t, "heartbeats have failed", func() bool {
					a.raft.VerifyLeader()
					return a.trans.lostBeats.Load() >= 5
				})
				if n := a.trans.failed.Load(); n > 0 {
					t.Errorf("Raft has seen %d errors", n)
				}
				if err := end(a); err != nil {
					t.Fatal(err)
				}
				testkit.Until(t, "the request is given up", func() bool { return a.trans.failed.Load() > 0 })
			})
		})
	}
}

func TestUnusedConnectionsAreClosed(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newRaftBed(t, "a", "b", "c")
		b.start(2*time.Second, false)
		for _, n := range b.nodes {
			go n.trans.closeUnused(t.Context())
		}
		// Only the leader keeps connections, at most the pool size per follower. The simulated
		// network counts both ends of each connection, so its count is halved.
		check := func(followers int) {
			t.Helper()
			time.Sleep(3 * idleCheckInterval)
			if open := testkit.WorldOf(t).Open() / 2; open < followers || open > raftPool*followers {
				t.Errorf("%d connections are open for %d followers", open, followers)
			}
		}
		for _, pair := range [][2]string{{"a", "b"}, {"b", "c"}, {"c", "a"}} {
			b.elect(pair[0], pair[1])
			b.apply(pair[0], "change")
		}
		check(2)
		for _, name := range []raft.ServerID{"a", "b"} {
			if err := b.nodes["c"].raft.RemoveServer(name, 0, 0).Error(); err != nil {
				t.Fatal(err)
			}
		}
		check(0)
	})
}
