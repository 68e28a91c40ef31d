package cluster

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Rehearse is a dry run of Propose. The leader evaluates the command against its latest state and
// the members' health. The request is not retried.
func (n *Node) Rehearse(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	e, err := n.raft.Running()
	if err != nil {
		return nil, err
	}
	if r := state.CheckFeatures(n.State(), cmd); r != nil {
		return &clusterpb.ProposeResponse{Refusal: r}, nil
	}
	ctx, cancel := n.cfg.Timing.Bound(ctx)
	defer cancel()
	if e.Leads() {
		return n.rehearseLocally(ctx, e, proto.CloneOf(cmd))
	}
	control, leader, err := n.finder.Dial(ctx, e)
	if errors.Is(err, consensus.ErrNoLeader) {
		return nil, n.noLeader()
	}
	if err != nil {
		return nil, err
	}
	answer, err := control.Rehearse(ctx, &clusterpb.ProposeRequest{Command: cmd})
	if err != nil {
		return nil, fmt.Errorf("dry run on %s: %w", leader, err)
	}
	return answer, nil
}

// rehearseLocally applies the command to the leader's state and discards the resulting state.
func (n *Node) rehearseLocally(ctx context.Context, e *consensus.Engine, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	st, err := e.Newest(ctx)
	if err != nil {
		return nil, err
	}
	if r := n.proposals.guard.UnsafeNow(ctx, e, cmd); r != nil {
		return &clusterpb.ProposeResponse{Revision: st.Revision(), Refusal: r}, nil
	}
	if r := n.certs.PrepareRotation(cmd, pki.NewKey); r != nil {
		return &clusterpb.ProposeResponse{Revision: st.Revision(), Refusal: r}, nil
	}
	cmd.TimeMs = max(n.Time().UnixMilli(), 0)
	st.PlanPlacement(cmd)
	_, res := st.Apply(st.Revision()+1, cmd)
	return &clusterpb.ProposeResponse{Revision: st.Revision(), Refusal: res.Refusal}, nil
}

// Rehearse performs a dry run of a command if this node is the leader. It does not forward the
// request.
func (c *control) Rehearse(ctx context.Context, r *clusterpb.ProposeRequest) (*clusterpb.ProposeResponse, error) {
	_, e, err := c.caller(ctx)
	if err != nil {
		return nil, err
	}
	if !e.Leads() {
		return refusedResponse(clusterpb.Refusal_NO_LEADER, c.node.cfg.Name+" is not the leader"), nil
	}
	answer, err := c.node.rehearseLocally(ctx, e, proto.CloneOf(r.GetCommand()))
	if err != nil {
		return refusedResponse(clusterpb.Refusal_NO_LEADER, err.Error()), nil
	}
	return answer, nil
}
