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
	Raft       *raft.Raft
	Store      *raftdir.Store
	fsm        *FSM
	Local      raft.ServerID
	clock      func() time.Time // returns the cluster time, used to timestamp commands
	goroutines timing.Group

	Began     time.Time
	ctx       context.Context // canceled before Raft is shut down
	end       context.CancelFunc
	transport *transport
	// outdated returns the reason why this node's Raft log must not be used, such as a
	// rollback of its data directory, or "" if the log is valid.
	outdated func() string

	// stuck is the time, in Unix nanoseconds, since which every change has been refused because of
	// a leadership transfer. It is 0 if changes are not blocked.
	stuck atomic.Int64
	reads readIndex
}

// Bootstrap makes this server the only voter of a new log.
func (e *Engine) Bootstrap(name string) error {
	return e.Raft.BootstrapCluster(raft.Configuration{Servers: []raft.Server{
		{Suffrage: raft.Voter, ID: e.Local, Address: raft.ServerAddress(name)},
	}}).Error()
}

// Leads reports whether this node is in Raft's leader state, and has not abandoned its term.
func (e *Engine) Leads() bool {
	return e.Raft.State() == raft.Leader && !e.transport.hasAbandoned(e.Raft.CurrentTerm())
}

// Servers returns the servers in Raft's latest configuration, which may be uncommitted.
func (e *Engine) Servers() []raft.Server { return e.Raft.GetConfiguration().Configuration().Servers }

// Voters maps the node name of each Raft server to whether it is a voter.
func (e *Engine) Voters() map[string]bool {
	voters := map[string]bool{}
	for _, s := range e.Servers() {
		voters[raftdir.NodeName(s.ID)] = s.Suffrage == raft.Voter
	}
	return voters
}

// Leader returns the node name of the current Raft leader, or "" if it is unknown.
func (e *Engine) Leader() string {
	_, id := e.Raft.LeaderWithID()
	if id == e.Local && e.transport.hasAbandoned(e.Raft.CurrentTerm()) {
		return ""
	}
	return raftdir.NodeName(id)
}

// Go runs loop in a goroutine, with a context that is canceled when the engine stops.
func (e *Engine) Go(loop func(context.Context)) { e.goroutines.Go(func() { loop(e.ctx) }) }

// Transfer hands leadership to a server.
func (e *Engine) Transfer(ctx context.Context, to raft.ServerID) error {
	return e.Wait(ctx, e.transport.transfer(to))
}

// Disconnect closes Raft's connections. Raft redials if it is allowed to communicate.
func (e *Engine) Disconnect() { e.transport.disconnect() }

// IsNonvoter reports whether a server is a non-voter in a committed configuration. It returns false
// unless this node is the leader.
func (e *Engine) IsNonvoter(id raft.ServerID) bool {
	if !slices.ContainsFunc(e.Servers(), func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Nonvoter }) {
		return false
	}
	return e.Leads() && e.Raft.CommitIndex() >= e.Raft.LastIndex() // the latest Raft configuration is certainly committed if the entire log is committed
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
		return state.Result{}, fmt.Errorf("unexpected raft response of type %T", r)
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

// Newest returns the leader's state, including every change committed before the call. Errors wrap
// ErrNoLeader, so the request is safe to retry.
func (e *Engine) Newest(ctx context.Context) (*state.State, error) {
	if _, err := e.Barrier(ctx); err != nil {
		return nil, fmt.Errorf("%w: catch up with the log: %s", ErrNoLeader, err.Error())
	}
	return e.fsm.State(), nil
}

// Halted returns an error if this node cannot act as the leader although Raft has elected it: its
// release is too old for a log entry, or it is the only voter and its log was rolled back.
func (e *Engine) Halted() error {
	if why := e.outdated(); why != "" {
		return fmt.Errorf("%w: %s was elected, but its control state is outdated: %s", ErrNoLeader, raftdir.NodeName(e.Local), why)
	}
	if why := e.fsm.Halted(); why != "" {
		return fmt.Errorf("%w: %s was elected, but has stopped applying the log: %s", ErrNoLeader, raftdir.NodeName(e.Local), why)
	}
	return nil
}

// timeLeft returns the timeout for a Raft request: the time until the context's deadline, or a
// minute if it has none.
func timeLeft(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return max(time.Until(deadline), time.Millisecond)
	}
	return time.Minute
}

// Wait waits for a Raft future or the end of ctx, and classifies the error: ErrNoLeader means that
// the operation had no effect.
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

// answerOf sends a future's result to done. Shutdown does not wait for this goroutine, because a
// future that Raft (v1.7.3) has already passed to its state machine at shutdown never completes.
func answerOf(f raft.Future, done chan<- error) { done <- f.Error() }

// halt stops Raft and leaves its storage open.
func (e *Engine) halt() error {
	e.end()
	err := e.Raft.Shutdown().Error()
	err = errors.Join(err, e.transport.Close())
	e.goroutines.Close()
	if err != nil {
		return fmt.Errorf("stop raft: %w", err)
	}
	return nil
}

// Close stops Raft and closes its storage.
func (e *Engine) Close() error {
	return errors.Join(e.halt(), e.Store.Close())
}

// noteTransfer tracks how long every Raft request has failed with ErrLeadershipTransferInProgress.
func (e *Engine) noteTransfer(err error) {
	if errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		e.stuck.CompareAndSwap(0, time.Now().UnixNano())
		return
	}
	e.stuck.Store(0)
}

// isStuck reports whether a leadership transfer has blocked changes for longer than the timeout
// (hashicorp/raft#696).
func (e *Engine) isStuck(now time.Time, timeout time.Duration) bool {
	since := e.stuck.Load()
	return since != 0 && now.Sub(time.Unix(0, since)) > timeout
}

// RolesOf returns the role of each Raft server, keyed by node name.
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

// Roles returns the role of each server in this engine's configuration, keyed by node name.
func (e *Engine) Roles() map[string]string { return RolesOf(e.Servers(), e.Local, e.Leads()) }
