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

// proposals are changes of the control state, and read points of it: they are made here if
// this node leads, else at the leader.
type proposals struct {
	cfg      *Config
	log      *slog.Logger
	raft     *consensus.Host
	contacts *roster.Contacts
	finder   roster.LeaderFinder
	barriers *consensus.ReadPoints
	gather   func(*consensus.Engine) *leader.Facts
	guard    *leader.Guard
	// reportHere is the leader's heartbeat to itself.
	reportHere func(*consensus.Engine)
	members    *roster.Members
	certs      *certs.Keeper
	// noLeader says which voters are missing, hopeless that waiting for a leader makes no
	// sense.
	noLeader func() error
	hopeless func() bool
	// settled says whether a leader takes this process for the node, not for a copy of it.
	settled func() bool
}

// Propose makes a change, on whichever node it is called. It answers after the
// commit, having waited a while for the live nodes to apply it. A refusal by
// the state is an answer, not an error. While no node leads, the change is held
// until ctx ends (15s where it has no deadline); then the error wraps
// ErrNoLeader, or ErrUnknownOutcome where it may have been made after all.
//
// The command may carry a request id, 16 bytes, if the caller wants to ask
// again; expected_version, actor and source are the caller's. The time is not.
func (n *Node) Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	return n.proposals.Propose(ctx, cmd)
}

// AcceptLate makes reads look for samples that are so much older than their write,
// for a day from now on. It answers once this node knows of it.
func (n *Node) AcceptLate(ctx context.Context, late time.Duration) error {
	if st := n.State(); !st.Supports(state.LateSamples) {
		return fmt.Errorf("late samples: not before the cluster speaks version %d, it speaks %d", state.LateSamples, st.Version())
	}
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
	if r := state.CheckFeatures(p.raft.State(), cmd); r != nil { // an older leader would not know what it is
		return &clusterpb.ProposeResponse{Refusal: r}, nil
	}
	cmd = proto.CloneOf(cmd)
	if len(cmd.GetRequestId()) == 0 {
		cmd.RequestId = make([]byte, state.RequestIDLen)
		_, _ = rand.Read(cmd.RequestId) // never fails
	}
	ctx, cancel := p.cfg.Timing.Bound(ctx)
	defer cancel()
	unknown := false // an attempt ended without an answer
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
		case !unknown && p.hopeless():
			return nil, p.noLeader()
		}
		if p.raft.Pause(ctx) != nil {
			return nil, p.unanswered(ctx, unknown)
		}
	}
}

// unanswered is the error of a request that was held until its end.
func (p *proposals) unanswered(ctx context.Context, unknown bool) error {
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

// member is this node's engine, or why it takes no part in a cluster.
func (p *proposals) member() (*consensus.Engine, error) {
	e, err := p.raft.Running()
	if err == nil {
		err = p.members.Dismissal()
	}
	return e, err
}

// attempt makes the change here if this node leads, else at the leader.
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

// lead makes a change as the leader and waits until the live nodes have applied it.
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
	// Followers learn from the barrier's append that the change is committed.
	p.barriers.Start()
	p.reportHere(e)
	wait, cancel := context.WithTimeout(ctx, p.cfg.Timing.Wait)
	defer cancel()
	answer.Applied, answer.Pending = p.contacts.WaitApplied(wait, res.Revision, activeMembers(p.raft.State()))
	return answer, nil
}

// commitIfSafe refuses a change that is unsafe now. One that was made already, and is
// asked for again since its answer was lost, gets that answer.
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

// activeMembers are the members that a change should reach.
func activeMembers(st *state.State) []*clusterpb.Member {
	var out []*clusterpb.Member
	for _, m := range st.Members() {
		if m.GetState() != clusterpb.MemberState_JOINING {
			out = append(out, m)
		}
	}
	return out
}

// awaitApplied waits until this node itself has applied what it answers with,
// so that its caller can read here what was written.
func (p *proposals) awaitApplied(ctx context.Context, answer *clusterpb.ProposeResponse) {
	if answer.GetRefusal() != nil {
		return
	}
	wait, cancel := context.WithTimeout(ctx, p.cfg.Timing.Wait)
	defer cancel()
	_ = p.raft.FSM.WaitApplied(wait, answer.GetRevision())
}

// forward sends a change to the leader, which makes it or refuses to: it is
// never forwarded again.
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

// keepAddress commits this node's addresses when they have changed, until ctx ends.
func (p *proposals) keepAddress(ctx context.Context) {
	timing.Every(ctx, p.cfg.Timing.Report, func() {
		if !p.settled() {
			return // the address of a copy is not the node's
		}
		cmd := addressChange(p.cfg.member(), p.raft.State().Member(p.cfg.Name))
		if cmd == nil {
			return
		}
		answer, err := p.Propose(ctx, cmd)
		switch {
		case err == nil && answer.GetRefusal() != nil:
			p.log.Warn("new address refused", "err", answer.GetRefusal().GetMessage())
		case err == nil:
			p.log.Info("address changed", "address", p.cfg.Advertise())
		case ctx.Err() == nil && !errors.Is(err, consensus.ErrNoLeader):
			p.log.Warn("new address not committed", "err", err)
		}
	})
}

// addressChange is the command that corrects the addresses of this node, which presents itself as
// now and is member m; nil: they are right.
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

// Barrier waits for a read point, and until this node has applied it.
func (p *proposals) Barrier(ctx context.Context) (uint64, error) {
	ctx, cancel := p.cfg.Timing.Bound(ctx)
	defer cancel()
	var doubted error // of the last attempt
	for {
		rev, err := p.barriers.Wait(ctx)
		switch {
		case err == nil:
			if err := p.raft.FSM.WaitApplied(ctx, rev); err != nil {
				return 0, err
			}
			// A state that differs from the others' cannot be read by, though it
			// has the revision: it is about to be replaced.
			why := p.raft.Doubt()
			if why == "" {
				return p.raft.FSM.Applied(), nil
			}
			doubted = fmt.Errorf("no read point at revision %d: %s", rev, why)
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
		case errors.Is(err, consensus.ErrNoLeader) && p.hopeless():
			return 0, p.noLeader()
		}
		doubted = nil
		if p.raft.Pause(ctx) != nil {
			return 0, p.unanswered(ctx, false)
		}
	}
}

// readPoint makes one read point, here or at the leader.
func (p *proposals) readPoint() (uint64, error) {
	ctx, cancel := context.WithTimeout(p.raft.Ctx, p.cfg.Timing.Wait)
	defer cancel()
	e, err := p.member()
	if err != nil {
		return 0, err
	}
	if e.Leads() {
		return e.Barrier(ctx)
	}
	var answer *clusterpb.BarrierResponse
	_, err = p.finder.Call(ctx, e, func(ctx context.Context, c clusterpb.ControlClient) (err error) {
		answer, err = c.Barrier(ctx, &clusterpb.BarrierRequest{})
		return err
	})
	return answer.GetRevision(), err
}
