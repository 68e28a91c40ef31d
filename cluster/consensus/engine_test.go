package consensus

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/timing"
)

func TestRaftRunsAsDecided(t *testing.T) {
	c := raftConfig(timing.Timing{}.WithDefaults(), "n1", nil)
	if err := raft.ValidateConfig(c); err != nil {
		t.Fatal(err)
	}
	for _, x := range []struct {
		what      string
		got, want any
	}{
		{"heartbeat", c.HeartbeatTimeout, 2 * time.Second},
		{"election", c.ElectionTimeout, 2 * time.Second},
		{"lease", c.LeaderLeaseTimeout, time.Second},
		{"trailing logs", c.TrailingLogs, uint64(2048)},
		{"snapshot interval", c.SnapshotInterval, 30 * time.Second},
		{"snapshot threshold", c.SnapshotThreshold, uint64(1024)},
		{"shutdown on remove", c.ShutdownOnRemove, false},
		{"no snapshot restore", c.NoSnapshotRestoreOnStart, false},
		{"no legacy telemetry", c.NoLegacyTelemetry, true},
		{"pre-vote disabled", c.PreVoteDisabled, false},
	} {
		if x.got != x.want {
			t.Errorf("%s is %v, want %v", x.what, x.got, x.want)
		}
	}
}

// unanswered is a Raft future that does not complete until it is closed.
type unanswered chan struct{}

func (u unanswered) Error() error { <-u; return nil }

// Stopping an engine must not wait for a future that never completes.
func TestAnEngineEndsWithoutTheAnswerOfAFuture(t *testing.T) {
	future := make(unanswered)
	defer close(future)
	e := &Engine{}
	e.ctx, e.end = context.WithCancel(t.Context())
	result := make(chan error)
	e.goroutines.Go(func() { result <- e.Wait(context.WithoutCancel(t.Context()), future) })
	e.end()
	if err := <-result; !errors.Is(err, ErrUnknownOutcome) {
		t.Fatalf("waiting ended with %v, want an unknown outcome", err)
	}
	e.goroutines.Close()
}

func TestAnEngineIsStuckWhileTransfersDoNotEnd(t *testing.T) {
	var e Engine
	e.noteTransfer(raft.ErrLeadershipTransferInProgress)
	if e.isStuck(time.Now(), 10*time.Second) || !e.isStuck(time.Now().Add(11*time.Second), 10*time.Second) {
		t.Error("a leader is stuck after ten seconds of transfers, not before")
	}
	e.noteTransfer(nil)
	if e.isStuck(time.Now().Add(time.Hour), 10*time.Second) {
		t.Error("a change that went through does not count")
	}
}
