package cluster

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// control is the gRPC service that members call. The door has already authorized the caller against
// the committed state.
type control struct {
	clusterpb.UnimplementedControlServer
	node *Node
}

// caller returns the calling member's identity and the running Raft engine.
func (c *control) caller(ctx context.Context) (door.Identity, *consensus.Engine, error) {
	id, ok := door.Peer(ctx)
	if !ok || id.Role != pki.RoleNode {
		return id, nil, status.Error(codes.PermissionDenied, "members only")
	}
	e, err := c.node.raft.Running()
	if err != nil {
		return id, nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return id, e, nil
}

// Propose commits a change that a follower has forwarded. It does not forward the change again.
func (c *control) Propose(ctx context.Context, r *clusterpb.ProposeRequest) (*clusterpb.ProposeResponse, error) {
	_, e, err := c.caller(ctx)
	if err != nil {
		return nil, err
	}
	limit := c.node.cfg.Timing.Ask
	if ms := r.GetTimeoutMs(); ms > 0 {
		limit = min(limit, time.Duration(ms)*time.Millisecond)
	}
	limit -= limit / 10 // reserve time to send the response
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if !e.Leads() {
		return refusedResponse(clusterpb.Refusal_NO_LEADER, c.node.cfg.Name+" is not the leader"), nil
	}
	answer, err := c.node.proposals.lead(ctx, e, proto.CloneOf(r.GetCommand()))
	switch {
	case err == nil:
		return answer, nil
	case errors.Is(err, consensus.ErrNoLeader):
		return refusedResponse(clusterpb.Refusal_NO_LEADER, err.Error()), nil
	case errors.Is(err, consensus.ErrUnknownOutcome):
		return refusedResponse(clusterpb.Refusal_UNKNOWN_OUTCOME, err.Error()), nil
	default:
		return refusedResponse(clusterpb.Refusal_INVALID, err.Error()), nil
	}
}

func refusedResponse(kind clusterpb.Refusal_Kind, message string) *clusterpb.ProposeResponse {
	return &clusterpb.ProposeResponse{Refusal: state.Refuse(kind, "", "%s", message)}
}

// Barrier is the leader's part of a linearizable read.
func (c *control) Barrier(ctx context.Context, _ *clusterpb.BarrierRequest) (*clusterpb.BarrierResponse, error) {
	_, e, err := c.caller(ctx)
	if err != nil {
		return nil, err
	}
	if !e.Leads() {
		return nil, status.Error(codes.FailedPrecondition, c.node.cfg.Name+" is not the leader")
	}
	rev, err := c.node.proposals.barriers.Wait(ctx)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	return &clusterpb.BarrierResponse{Revision: rev}, nil
}

// Heartbeat handles the status report in a member's heartbeat. If this node is a follower, the
// response has no clock reading, and names the leader if it is known.
func (c *control) Heartbeat(ctx context.Context, r *clusterpb.HeartbeatRequest) (*clusterpb.HeartbeatResponse, error) {
	id, e, err := c.caller(ctx)
	if err != nil {
		return nil, err
	}
	report := r.GetReport()
	if report.GetNode() != id.Name || report.GetIncarnation() != id.Incarnation {
		return nil, status.Errorf(codes.PermissionDenied, "node %s sent a report for %s", id.Name, state.Quote(report.GetNode()))
	}
	st := c.node.State()
	d := st.Dismissal(state.Credential{
		Name: id.Name, Incarnation: id.Incarnation, KeyHash: st.Member(id.Name).GetKeyHash(), Store: report.GetStoreId(),
		Cluster: report.GetClusterIncarnation(),
	})
	if d != nil {
		return &clusterpb.HeartbeatResponse{Revision: st.Revision(), Dismissal: d}, nil
	}
	c.node.links.Called(id.Name, nil)
	c.node.generation.Hear(r.GetKnown(), id.Name)
	return c.node.heartbeats.receive(e, report, r.GetList()), nil
}

// Ping returns this node's name, cluster ID and condition.
func (c *control) Ping(ctx context.Context, r *clusterpb.PingRequest) (*clusterpb.PingResponse, error) {
	id, ok := door.Peer(ctx)
	if !ok || id.Role != pki.RoleNode {
		return nil, status.Error(codes.PermissionDenied, "members only")
	}
	creds := c.node.Credentials()
	if creds == nil {
		return nil, status.Error(codes.FailedPrecondition, state.ErrNoCluster.Error())
	}
	c.node.links.Called(id.Name, r.GetCondition())
	return &clusterpb.PingResponse{
		Node: creds.Identity.Name, Incarnation: creds.Identity.Incarnation, ClusterId: creds.Identity.Cluster,
		ClusterIncarnation: c.node.State().Cluster().GetIncarnation(),
		Condition:          c.node.links.ConditionFor(id.Name),
	}, nil
}

// Log returns this node's Raft log position.
func (c *control) Log(ctx context.Context, _ *clusterpb.LogRequest) (*clusterpb.LogResponse, error) {
	_, e, err := c.caller(ctx)
	if err != nil {
		return nil, err
	}
	return c.node.Formation.DescribeLog(e), nil
}

// HandOver stores the CA's key on this node, which is or is about to become a voter. Any member may
// send the key, since it must match the committed certificate. An empty key deletes the stored key;
// only the leader may request that.
func (c *control) HandOver(ctx context.Context, r *clusterpb.HandOverRequest) (*clusterpb.HandOverResponse, error) {
	id, _, err := c.caller(ctx)
	if err != nil {
		return nil, err
	}
	allowed := true
	if len(r.GetCaKey()) > 0 {
		err = c.node.certs.HandOver(r.GetCaKey())
	} else {
		allowed, err = c.node.certs.DropCAKeyFor(id.Name)
	}
	if !allowed {
		return nil, status.Errorf(codes.FailedPrecondition, "this node does not recognize %s as the leader", id.Name)
	}
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	return &clusterpb.HandOverResponse{}, nil
}

// Renew signs a certificate for a member's key, or for a client key recorded in the control state.
// Any member may call it.
func (c *control) Renew(ctx context.Context, r *clusterpb.RenewRequest) (*clusterpb.RenewResponse, error) {
	if _, _, err := c.caller(ctx); err != nil {
		return nil, err
	}
	chain, err := c.node.certs.Sign(ctx, r)
	switch {
	case errors.Is(err, pki.ErrNotFound):
		return nil, status.Error(codes.FailedPrecondition, c.node.cfg.Name+" has no CA key")
	case err != nil:
		return nil, status.Error(codes.PermissionDenied, err.Error())
	}
	return &clusterpb.RenewResponse{Certificates: chain}, nil
}

// HandLeadership transfers leadership if this node is the leader. It does not forward the request.
func (c *control) HandLeadership(ctx context.Context, r *clusterpb.HandLeadershipRequest) (*clusterpb.HandLeadershipResponse, error) {
	_, e, err := c.caller(ctx)
	if err != nil {
		return nil, err
	}
	if !e.Leads() {
		return nil, status.Error(codes.FailedPrecondition, c.node.cfg.Name+" is not the leader")
	}
	leader, err := c.node.transfers.Here(ctx, e, r.GetTo(), r.GetDryRun())
	var refused *state.RefusedError
	switch {
	case err == nil:
		return &clusterpb.HandLeadershipResponse{Leader: leader}, nil
	case errors.As(err, &refused):
		return &clusterpb.HandLeadershipResponse{Refusal: refused.Refusal}, nil
	default:
		return &clusterpb.HandLeadershipResponse{Refusal: state.Unsafe("", "%v", err)}, nil
	}
}
