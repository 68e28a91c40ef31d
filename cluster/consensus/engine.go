package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Engine is a running Raft instance with its disk and its transport.
type Engine struct {
	Raft  *raft.Raft
	Store *raftdir.Store
	fsm   *FSM
	Local raft.ServerID
	clock func() time.Time // the cluster's time, which changes are stamped with
	crew  timing.Group

	Began time.Time
	ctx   context.Context // ends before Raft is shut down
	end   context.CancelFunc
	wire  *transport
	// outdated is why this node's log does not count; "": it does.
	outdated func() string

	// stuck is when a change was first refused for a transfer in progress,
	// without one that went through since: Unix nanoseconds, 0 for not at all.
	stuck atomic.Int64
}

// Bootstrap makes this server the only voter of a new log.
func (e *Engine) Bootstrap(name string) error {
	return e.Raft.BootstrapCluster(raft.Configuration{Servers: []raft.Server{
		{Suffrage: raft.Voter, ID: e.Local, Address: raft.ServerAddress(name)},
	}}).Error()
}

// Leads says whether Raft takes this node for the leader.
func (e *Engine) Leads() bool { return e.Raft.State() == raft.Leader }

// Servers are those of Raft's newest configuration, committed or not.
func (e *Engine) Servers() []raft.Server { return e.Raft.GetConfiguration().Configuration().Servers }

// Voters says of each node that is a server of Raft whether it votes.
func (e *Engine) Voters() map[string]bool {
	voters := map[string]bool{}
	for _, s := range e.Servers() {
		voters[raftdir.NodeName(s.ID)] = s.Suffrage == raft.Voter
	}
	return voters
}

// Leader is the node that Raft takes for the leader; "" if it knows none.
func (e *Engine) Leader() string {
	_, id := e.Raft.LeaderWithID()
	return raftdir.NodeName(id)
}

// Go runs a loop for as long as the engine does.
func (e *Engine) Go(loop func(context.Context)) { e.crew.Go(func() { loop(e.ctx) }) }

// Transfer hands leadership to a server.
func (e *Engine) Transfer(ctx context.Context, to raft.ServerID) error {
	return e.Wait(ctx, e.wire.transfer(to))
}

// Disconnect closes Raft's connections; it dials again if it may.
func (e *Engine) Disconnect() { e.wire.disconnect() }

// IsNonvoter says whether a server has no vote, and whether that is committed. Only a leader
// knows.
func (e *Engine) IsNonvoter(id raft.ServerID) bool {
	if !slices.ContainsFunc(e.Servers(), func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Nonvoter }) {
		return false
	}
	return e.Leads() && e.Raft.CommitIndex() >= e.Raft.LastIndex() // with whatever the log has
}

// Apply commits a command through this engine's log.
func (e *Engine) Apply(ctx context.Context, cmd *clusterpb.Command) (state.Result, error) {
	cmd.TimeMs = max(e.clock().UnixMilli(), 0)
	text, err := state.EncodeCommand(cmd)
	if err != nil {
		return state.Result{}, err
	}
	future := e.Raft.Apply(text, timeLeft(ctx))
	if err := e.Wait(ctx, future); err != nil {
		return state.Result{}, err
	}
	switch r := future.Response().(type) {
	case state.Result:
		return r, nil
	case error:
		return state.Result{}, fmt.Errorf("%w: %w", ErrUnknownOutcome, r)
	default:
		return state.Result{}, fmt.Errorf("raft answered a %T", r)
	}
}

// Barrier waits until this node, as the leader, has applied every change that was
// committed before the call. It returns the revision applied then.
func (e *Engine) Barrier(ctx context.Context) (uint64, error) {
	if err := e.Halted(); err != nil {
		return 0, err
	}
	if err := e.Wait(ctx, e.Raft.Barrier(timeLeft(ctx))); err != nil {
		return 0, err
	}
	if err := e.Halted(); err != nil {
		return 0, err
	}
	return e.fsm.Applied(), nil
}

// Newest is the leader's state with every change that was committed before. If there
// is an error nothing was done, and it wraps ErrNoLeader.
func (e *Engine) Newest(ctx context.Context) (*state.State, error) {
	if _, err := e.Barrier(ctx); err != nil {
		return nil, fmt.Errorf("%w: catch up with the log: %s", ErrNoLeader, err.Error())
	}
	return e.fsm.State(), nil
}

// Halted is why this node cannot act as the leader, though Raft has elected it: its
// software is too old for an entry of the log, or its log went back in time and it is the only
// voter.
func (e *Engine) Halted() error {
	if why := e.outdated(); why != "" {
		return fmt.Errorf("%w: %s should, and its control state is old: %s", ErrNoLeader, raftdir.NodeName(e.Local), why)
	}
	if why := e.fsm.Halted(); why != "" {
		return fmt.Errorf("%w: %s should, and applies nothing more: %s", ErrNoLeader, raftdir.NodeName(e.Local), why)
	}
	return nil
}

// timeLeft is how long Raft may take for a request: until the context's deadline, or a
// minute if it has none.
func timeLeft(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return max(time.Until(deadline), time.Millisecond)
	}
	return time.Minute
}

// Wait waits for a future of Raft, which knows no context, and sorts its errors:
// ErrNoLeader means that nothing was done.
func (e *Engine) Wait(ctx context.Context, f raft.Future) error {
	done := make(chan error, 1)
	go answerOf(f, done)
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		return ErrUnknownOutcome
	case <-e.ctx.Done():
		return ErrUnknownOutcome
	}
	e.noteTransfer(err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout),
		errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%w: %w", ErrNoLeader, err)
	default:
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
}

// answerOf waits for a future's answer. Nothing waits for this goroutine: a future that
// Raft had handed to its state machine when it was shut down is never answered
// (v1.7.3).
func answerOf(f raft.Future, done chan<- error) { done <- f.Error() }

// halt stops Raft and leaves the disk open.
func (e *Engine) halt() error {
	e.end()
	err := e.Raft.Shutdown().Error()
	err = errors.Join(err, e.wire.Close())
	e.crew.Close()
	if err != nil {
		return fmt.Errorf("stop raft: %w", err)
	}
	return nil
}

// Close stops Raft and closes its disk.
func (e *Engine) Close() error {
	return errors.Join(e.halt(), e.Store.Close())
}

// noteTransfer keeps since when Raft has answered nothing but that a leadership
// transfer is in progress.
func (e *Engine) noteTransfer(err error) {
	if errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		e.stuck.CompareAndSwap(0, time.Now().UnixNano())
		return
	}
	e.stuck.Store(0)
}

// isStuck says whether a leader has refused changes for longer than patience
// (hashicorp/raft#696).
func (e *Engine) isStuck(now time.Time, patience time.Duration) bool {
	since := e.stuck.Load()
	return since != 0 && now.Sub(time.Unix(0, since)) > patience
}

// RolesOf are the roles of Raft's servers, by node.
func RolesOf(servers []raft.Server, local raft.ServerID, leads bool) map[string]string {
	roles := map[string]string{}
	for _, server := range servers {
		switch {
		case server.ID == local && leads:
			roles[raftdir.NodeName(server.ID)] = state.RoleLeader
		case server.Suffrage == raft.Voter:
			roles[raftdir.NodeName(server.ID)] = state.RoleVoter
		default:
			roles[raftdir.NodeName(server.ID)] = state.RoleNonVoter
		}
	}
	return roles
}

// Roles are the roles of this engine's servers, by node.
func (e *Engine) Roles() map[string]string { return RolesOf(e.Servers(), e.Local, e.Leads()) }
