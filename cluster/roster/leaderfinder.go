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

// LeaderFinder knows who leads and connects to that node.
type LeaderFinder struct {
	Name   string
	Timing timing.Timing
	Door   *door.Door
	Raft   *consensus.Host
	View   *View
	Crew   *timing.Group
}

// Leader is the node that leads, as far as this one knows.
func (l LeaderFinder) Leader() (string, bool) {
	if e := l.Raft.Engine(); e != nil {
		return l.Of(e)
	}
	return "", false
}

// Of is the leader's name. It prefers what Raft says; a node that Raft does not reach,
// because its address has changed, hears it from the other members.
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

// Call makes a call to the leader and ends it when another node leads. Its errors wrap
// ErrNoLeader if nothing was done, and ErrUnknownOutcome if something may have been.
func (l LeaderFinder) Call(ctx context.Context, e *consensus.Engine, call func(context.Context, clusterpb.ControlClient) error) (leader string, err error) {
	ctx, cancel := l.whileItLeads(ctx, e)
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

// leaderLook is how often whileItLeads looks who leads.
const leaderLook = 100 * time.Millisecond

// whileItLeads ends the context when this node hears of another leader than there is
// now. A leader whose machine has stalled answers nothing and closes nothing; without
// this, its successor would be asked only once the connection is found dead.
func (l LeaderFinder) whileItLeads(ctx context.Context, e *consensus.Engine) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	asked, known := l.Of(e)
	if !known {
		return ctx, cancel
	}
	started := l.Crew.Go(func() {
		timing.Every(ctx, leaderLook, func() {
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

// Connected waits until the connection stands. A call that fails before that has done
// nothing, which its caller wants to know.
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

// SortCallError wraps ErrNoLeader if a call to the leader did nothing, and
// ErrUnknownOutcome if it may have done something.
func SortCallError(leader string, err error) error {
	switch status.Code(err) {
	case codes.FailedPrecondition, codes.PermissionDenied, codes.Unauthenticated:
		return fmt.Errorf("%w: %s: %w", consensus.ErrNoLeader, leader, err)
	default:
		return fmt.Errorf("%w: %s: %w", consensus.ErrUnknownOutcome, leader, err)
	}
}
