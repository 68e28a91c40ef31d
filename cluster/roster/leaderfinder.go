package roster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// LeaderFinder finds the current leader and connects to it.
type LeaderFinder struct {
	Name   string
	Timing timing.Timing
	Door   *door.Door
	Raft   *consensus.Host
	View   *View
	Crew   *timing.Group
}

// Leader returns the name of the leader, as far as this node knows.
func (l LeaderFinder) Leader() (string, bool) {
	if e := l.Raft.Engine(); e != nil {
		return l.Of(e)
	}
	return "", false
}

// Of returns the leader's name, preferably from Raft. A node that Raft cannot reach, because its
// address has changed, learns the name from other members.
func (l LeaderFinder) Of(e *consensus.Engine) (string, bool) {
	if name := e.Leader(); name != "" {
		return name, true
	}
	return l.View.Leader(time.Now(), l.Timing.Fresh)
}

// Dial connects to the leader, which is another node, and returns its name. Errors wrap
// ErrNoLeader.
func (l LeaderFinder) Dial(ctx context.Context, e *consensus.Engine) (clusterpb.ControlClient, string, error) {
	leader, ok := l.Of(e)
	if !ok || leader == l.Name {
		return nil, "", consensus.ErrNoLeader
	}
	conn, err := l.Door.Dial(ctx, leader)
	if err == nil {
		err = Connected(ctx, conn)
	}
	if err != nil {
		return nil, "", fmt.Errorf("%w: %s: %w", consensus.ErrNoLeader, leader, err)
	}
	return clusterpb.NewControlClient(conn), leader, nil
}

// Call invokes an RPC on the leader and cancels it if leadership changes. Errors wrap ErrNoLeader
// if the call had no effect, and ErrUnknownOutcome if it may have had one.
func (l LeaderFinder) Call(ctx context.Context, e *consensus.Engine, call func(context.Context, clusterpb.ControlClient) error) (leader string, err error) {
	ctx, cancel := l.untilLeaderChanges(ctx, e)
	defer cancel()
	control, leader, err := l.Dial(ctx, e)
	if err != nil {
		return "", err
	}
	if err := call(ctx, control); err != nil {
		return "", SortCallError(leader, err)
	}
	return leader, nil
}

// leaderPollInterval is how often untilLeaderChanges checks for a leader change.
const leaderPollInterval = 100 * time.Millisecond

// untilLeaderChanges returns a context that is canceled when the leader changes. A stalled leader neither
// responds nor closes its connections, so otherwise a call would reach its successor only after the
// connection had timed out.
func (l LeaderFinder) untilLeaderChanges(ctx context.Context, e *consensus.Engine) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	asked, known := l.Of(e)
	if !known {
		return ctx, cancel
	}
	started := l.Crew.Go(func() {
		timing.Every(ctx, leaderPollInterval, func() {
			if now, known := l.Of(e); known && now != asked {
				cancel()
			}
		})
	})
	if !started {
		cancel()
	}
	return ctx, cancel
}

// Connected waits until the connection is ready. This lets callers distinguish a request that was
// never sent from one with an unknown outcome.
func Connected(ctx context.Context, conn *grpc.ClientConn) error {
	for {
		switch at := conn.GetState(); at {
		case connectivity.Ready:
			return nil
		case connectivity.TransientFailure, connectivity.Shutdown:
			return errors.New("no connection")
		default:
			conn.Connect()
			if !conn.WaitForStateChange(ctx, at) {
				return ctx.Err()
			}
		}
	}
}

// SortCallError classifies an error from a call to the leader. It wraps ErrNoLeader if the call had
// no effect, and ErrUnknownOutcome otherwise.
func SortCallError(leader string, err error) error {
	switch status.Code(err) {
	case codes.FailedPrecondition, codes.PermissionDenied, codes.Unauthenticated:
		return fmt.Errorf("%w: %s: %w", consensus.ErrNoLeader, leader, err)
	default:
		return fmt.Errorf("%w: %s: %w", consensus.ErrUnknownOutcome, leader, err)
	}
}
