package bootstrap

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Dial returns a function for Config.Meet that calls nodes on their member port.
func Dial(secrets func() (pki.Secrets, error)) func(context.Context, string, *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error) {
	return func(ctx context.Context, address string, r *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error) {
		known, err := secrets()
		if err != nil {
			return nil, err
		}
		conn, err := door.SecretClient(ctx, address, known)
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		resp, err := clusterpb.NewBootstrapClient(conn).Meet(ctx, r)
		if err != nil {
			return nil, errors.New(status.Convert(err).Message())
		}
		return resp, nil
	}
}

// Service serves bootstrap requests from other nodes, both before and after this node has a
// cluster.
type Service struct {
	clusterpb.UnimplementedBootstrapServer
	*Bootstrap
	Admission *Admission
}

// Serve serves bootstrap requests from nodes that have the cluster secret, until ctx is done.
func (s *Service) Serve(ctx context.Context, d *door.Door) error {
	server := grpc.NewServer(d.JoinServerOptions()...)
	clusterpb.RegisterBootstrapServer(server, s)
	defer context.AfterFunc(ctx, server.Stop)()
	if err := server.Serve(d.Listener(door.ProtocolSecret)); err != nil && ctx.Err() == nil {
		return fmt.Errorf("serve bootstrap requests: %w", err)
	}
	return nil
}

// Meet returns this node's bootstrap state. On request it also promises to let the caller create
// the cluster or, if this node is a member, issues the caller a join token.
func (s *Service) Meet(ctx context.Context, r *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error) {
	from := r.GetFrom()
	if !state.ValidName(from.GetName()) || len(from.GetStoreId()) != len(s.StoreID) || state.CheckAddress("address", from.GetAddress(), true) != nil {
		return nil, status.Error(codes.InvalidArgument, "the caller's name, store ID or address is missing or invalid")
	}
	if creds := s.Member.Credentials(); creds != nil {
		out := &clusterpb.MeetResponse{Node: s.self(ctx, nil), ClusterId: creds.Identity.Cluster, ClusterName: s.Admission.Cluster.State().Cluster().GetName()}
		if r.GetToken() {
			token, replace, err := s.Admission.Admit(ctx, from.GetName(), from.GetStoreId())
			out.Token, out.Replace = token, replace
			if err != nil {
				out.Refusal = err.Error()
			}
		}
		return out, nil
	}
	s.recordCaller(from.GetAddress())
	out := &clusterpb.MeetResponse{}
	held := s.Member.Promise()
	if moved := held != nil && held.Store == hex.EncodeToString(from.GetStoreId()) && held.Address != from.GetAddress(); moved || r.GetPromise() {
		out.Refusal = s.promise(ctx, from)
	}
	out.Node = s.self(ctx, s.Member.Promise())
	return out, nil
}

// promise commits this node to letting the caller create the cluster. It returns the
// reason for a refusal, or "". If this node is creating a cluster itself, the node that sorts first
// by name and store ID wins.
func (s *Service) promise(ctx context.Context, from *clusterpb.BootstrapNode) string {
	held := s.Member.Promise()
	next := &entry.Promise{Founder: from.GetName(), Store: hex.EncodeToString(from.GetStoreId()), Address: from.GetAddress()}
	switch {
	case held == nil:
	case held.Store == next.Store: // the same node asks again: save the promise anew, so that a concurrent bootstrap round cannot drop it because of a stale response
	case !s.isOwn(held):
		return fmt.Sprintf("it is waiting for %s at %s. If %s is permanently lost, run `muster cluster forget-founder` on the waiting node", held.Founder, held.Address, held.Founder)
	case compareNodes(s.self(ctx, held), from) < 0:
		return "it is creating the cluster itself"
	}
	if err := s.Member.SetPromise(held, next); err != nil {
		return err.Error()
	}
	return ""
}
