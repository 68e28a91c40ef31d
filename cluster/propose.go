package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/certs"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/leader"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// proposals commits control state changes and determines the revision that a linearizable read must
// wait for. It does both locally if this node is the leader, and forwards the request to the leader
// otherwise.
type proposals struct {
	cfg      *Config
	log      *slog.Logger
	raft     *consensus.Host
	contacts *roster.Contacts
	finder   roster.LeaderFinder
	barriers *consensus.ReadPoints
	gather   func(*consensus.Engine) *leader.Facts
	guard    *leader.Guard
	// reportHere records the leader's own status report directly, because the leader sends no
	// heartbeat to itself.
	reportHere func(*consensus.Engine)
	members    *roster.Members
	certs      *certs.Keeper
	// noLeader returns an error that lists the missing voters. cannotElect reports whether too few
	// voters are reachable, so that waiting for a leader is pointless.
	noLeader    func() error
	cannotElect func() bool
	// settled reports whether a leader has accepted this process as the real node,
	// rather than as a clone that runs on a copy of its data directory.
	settled func() bool
}

// Propose commits a change to the control state and may be called on any node. It returns after the
// commit, having waited a limited time for the live nodes to apply it. A refusal is returned in the
// response, not as an error. While there is no leader, Propose retries until ctx is done (15s if it
// has no deadline). The error then wraps ErrNoLeader, or ErrUnknownOutcome if the change may have
// been committed.
//
// The caller may set a 16-byte request ID to make retries idempotent. It also sets
// expected_version, actor and source. The leader sets the time.
func (n *Node) Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	if err := n.recheckCaller(ctx); err != nil {
		return nil, err
	}
	return n.proposals.Propose(ctx, cmd)
}

// AcceptLate commits a change that tells queries to expect samples that are written up to the given
// duration after their timestamp. The change lasts for the next day. AcceptLate returns once this node
// has applied it.
func (n *Node) AcceptLate(ctx context.Context, late time.Duration) error {
	step := state.MinLateness
	for step < late.Milliseconds() {
		step *= 2
	}
	answer, err := n.Propose(ctx, &clusterpb.Command{
		Actor: n.cfg.Name, Source: "write",
		Change: &clusterpb.Command_AcceptLate{AcceptLate: &clusterpb.AcceptLate{LatenessMs: min(step, max(state.OutageBacklog, late.Milliseconds())), ForMs: state.LatePeriodLength}},
	})
	if err != nil {
		return err
	}
	if r := answer.GetRefusal(); r != nil {
		return &state.RefusedError{Refusal: r}
	}
	return nil
}

func (p *proposals) Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	if r := state.CheckFeatures(p.raft.State(), cmd); r != nil { // check locally, because a leader with an older release would not understand the command
		return &clusterpb.ProposeResponse{Refusal: r}, nil
	}
	cmd = proto.CloneOf(cmd)
	if len(cmd.GetRequestId()) == 0 {
		cmd.RequestId = make([]byte, state.RequestIDLen)
		_, _ = rand.Read(cmd.RequestId) // rand.Read never fails
	}
	ctx, cancel := p.cfg.Timing.Bound(ctx)
	defer cancel()
	unknown := false // whether any attempt had an unknown outcome
	for {
		answer, err := p.attempt(ctx, cmd)
		switch {
		case err == nil:
			p.awaitApplied(ctx, answer)
			return answer, nil
		case errors.Is(err, consensus.ErrUnknownOutcome):
			unknown = true
		case !errors.Is(err, consensus.ErrNoLeader):
			return nil, err
		case !unknown && p.cannotElect():
			return nil, p.noLeader()
		}
		if p.raft.Pause(ctx) != nil {
			return nil, p.abortedError(ctx, unknown)
		}
	}
}

// abortedError returns the error for a request that ended while it was still being retried.
func (p *proposals) abortedError(ctx context.Context, unknown bool) error {
	switch {
	case unknown:
		return consensus.ErrUnknownOutcome
	case p.raft.Ctx.Err() != nil:
		return consensus.ErrClosed
	case errors.Is(ctx.Err(), context.Canceled):
		return ctx.Err()
	default:
		return p.noLeader()
	}
}

// member returns this node's Raft engine, or an error if the node is not a cluster member.
func (p *proposals) member() (*consensus.Engine, error) {
	e, err := p.raft.Running()
	if err == nil {
		err = p.members.Dismissal()
	}
	return e, err
}

// attempt commits the change locally if this node is the leader, and forwards it otherwise.
func (p *proposals) attempt(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	e, err := p.member()
	if err != nil {
		return nil, err
	}
	if e.Leads() {
		return p.lead(ctx, e, cmd)
	}
	return p.forward(ctx, e, cmd)
}

// lead commits a change as the leader and waits until the live nodes have applied it.
func (p *proposals) lead(ctx context.Context, e *consensus.Engine, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	if err := e.Halted(); err != nil {
		return nil, err
	}
	res, err := p.commitIfSafe(ctx, e, cmd)
	if err != nil {
		return nil, err
	}
	answer := &clusterpb.ProposeResponse{Revision: res.Revision, Version: res.Version, Refusal: res.Refusal}
	if res.Refusal != nil {
		return answer, nil
	}
	// Append a Raft barrier entry, from which followers learn immediately that the change is
	// committed.
	p.barriers.Start()
	p.reportHere(e)
	wait, cancel := context.WithTimeout(ctx, p.cfg.Timing.Wait)
	defer cancel()
	answer.Applied, answer.Pending = p.contacts.WaitApplied(wait, res.Revision, activeMembers(p.raft.State()))
	return answer, nil
}

// commitIfSafe commits a change unless it is currently unsafe. A retry of a change that was already
// committed gets the original result instead of a refusal.
func (p *proposals) commitIfSafe(ctx context.Context, e *consensus.Engine, cmd *clusterpb.Command) (state.Result, error) {
	newest := func() (*state.State, error) { return e.Newest(ctx) }
	refusal := p.guard.UnsafeNow(ctx, e, cmd)
	if refusal == nil {
		refusal = p.certs.PrepareRotation(cmd, p.certs.Dir.NextCAKey)
	}
	if refusal == nil {
		return state.CommitWithPlacement(cmd, newest, func() (state.Result, error) {
			p.gather(e).LeaveOut(cmd)
			return e.Apply(ctx, cmd)
		})
	}
	st, err := newest()
	if err != nil {
		return state.Result{}, err
	}
	if made := st.Request(cmd.GetRequestId()); made != nil {
		return state.RepeatedResult(made, cmd), nil
	}
	return state.Result{Refusal: refusal}, nil
}

// activeMembers returns the members that a change waits for: all that are not joining.
func activeMembers(st *state.State) []*clusterpb.Member {
	var out []*clusterpb.Member
	for _, m := range st.Members() {
		if m.GetState() != clusterpb.MemberState_JOINING {
			out = append(out, m)
		}
	}
	return out
}

// awaitApplied waits until this node has applied the revision in the response, so that the caller
// can read its own write.
func (p *proposals) awaitApplied(ctx context.Context, answer *clusterpb.ProposeResponse) {
	if answer.GetRefusal() != nil {
		return
	}
	wait, cancel := context.WithTimeout(ctx, p.cfg.Timing.Wait)
	defer cancel()
	_ = p.raft.FSM.WaitApplied(wait, answer.GetRevision())
}

// forward sends a change to the leader, which commits or refuses it but never forwards it again.
func (p *proposals) forward(ctx context.Context, e *consensus.Engine, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	req := &clusterpb.ProposeRequest{Command: cmd}
	var answer *clusterpb.ProposeResponse
	leader, err := p.finder.Call(ctx, e, func(ctx context.Context, c clusterpb.ControlClient) (err error) {
		if deadline, ok := ctx.Deadline(); ok {
			req.TimeoutMs = uint32(max(time.Until(deadline).Milliseconds(), 1))
		}
		answer, err = c.Propose(ctx, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	switch answer.GetRefusal().GetKind() {
	case clusterpb.Refusal_NO_LEADER:
		return nil, fmt.Errorf("%w: %s", consensus.ErrNoLeader, answer.GetRefusal().GetMessage())
	case clusterpb.Refusal_UNKNOWN_OUTCOME:
		return nil, fmt.Errorf("%w: %s", consensus.ErrUnknownOutcome, answer.GetRefusal().GetMessage())
	}
	p.members.Sightings.Saw(leader, time.Now())
	return answer, nil
}

// keepAddress commits this node's addresses whenever they differ from the control state, until ctx
// is done.
func (p *proposals) keepAddress(ctx context.Context) {
	timing.Every(ctx, p.cfg.Timing.Report, func() {
		if !p.settled() {
			return // a process that may be running on a copy of another node's data directory must not commit its address
		}
		cmd := addressChange(p.cfg.member(), p.raft.State().Member(p.cfg.Name))
		if cmd == nil {
			return
		}
		answer, err := p.Propose(ctx, cmd)
		switch {
		case err == nil && answer.GetRefusal() != nil:
			p.log.Warn("address change refused", "err", answer.GetRefusal().GetMessage())
		case err == nil:
			p.log.Info("address changed", "address", p.cfg.Advertise())
		case ctx.Err() == nil && !errors.Is(err, consensus.ErrNoLeader):
			p.log.Warn("cannot commit address change", "err", err)
		}
	})
}

// addressChange returns a command that updates the committed member entry m to the node's current
// addresses, or nil if they already match.
func addressChange(now, m *clusterpb.Member) *clusterpb.Command {
	if m == nil {
		return nil
	}
	change := &clusterpb.UpdateMember{Name: m.GetName()}
	differs := false
	for _, a := range []struct {
		now, committed string
		field          **string
	}{
		{now.GetAddress(), m.GetAddress(), &change.Address},
		{now.GetHttpAddress(), m.GetHttpAddress(), &change.HttpAddress},
		{now.GetWriteAddress(), m.GetWriteAddress(), &change.WriteAddress},
		{now.GetStoreAddress(), m.GetStoreAddress(), &change.StoreAddress},
	} {
		if a.now != "" && a.now != a.committed {
			*a.field = &a.now
			differs = true
		}
	}
	if !differs {
		return nil
	}
	return &clusterpb.Command{
		Actor: "node", Source: m.GetName(),
		Change: &clusterpb.Command_UpdateMember{UpdateMember: change},
	}
}

// Barrier obtains a linearizable read point and waits until this node has applied it.
func (p *proposals) Barrier(ctx context.Context) (uint64, error) {
	ctx, cancel := p.cfg.Timing.Bound(ctx)
	defer cancel()
	var doubted error // error from the last attempt, if this node's control state differed from the cluster's
	for {
		rev, err := p.barriers.Wait(ctx)
		switch {
		case err == nil:
			if err := p.raft.FSM.WaitApplied(ctx, rev); err != nil {
				return 0, err
			}
			// A control state that differs from the cluster's must not serve reads even at the
			// right revision, so wait until it has been replaced.
			why := p.raft.Doubt()
			if why == "" {
				return p.raft.FSM.Applied(), nil
			}
			doubted = fmt.Errorf("cannot read the control state at revision %d: %s", rev, why)
			if p.raft.Pause(ctx) != nil {
				return 0, doubted
			}
			continue
		case doubted != nil && ctx.Err() != nil:
			return 0, doubted
		case errors.Is(err, consensus.ErrClosed), errors.Is(err, state.ErrNoCluster):
			return 0, err
		case p.members.Dismissal() != nil:
			return 0, p.members.Dismissal()
		case errors.Is(err, consensus.ErrNoLeader) && p.cannotElect():
			return 0, p.noLeader()
		}
		doubted = nil
		if p.raft.Pause(ctx) != nil {
			return 0, p.abortedError(ctx, false)
		}
	}
}

// readPoint returns the revision that a linearizable read must wait for (like Raft's read index). A
// follower requests it from the leader.
func (p *proposals) readPoint() (uint64, error) {
	ctx, cancel := context.WithTimeout(p.raft.Ctx, p.cfg.Timing.Wait)
	defer cancel()
	e, err := p.member()
	if err != nil {
		return 0, err
	}
	if e.Leads() {
		return e.ReadPoint(ctx)
	}
	var answer *clusterpb.BarrierResponse
	_, err = p.finder.Call(ctx, e, func(ctx context.Context, c clusterpb.ControlClient) (err error) {
		answer, err = c.Barrier(ctx, &clusterpb.BarrierRequest{})
		return err
	})
	return answer.GetRevision(), err
}
