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

// Dial returns a function for Config.Meet that reaches nodes by their member door.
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
		said, err := clusterpb.NewBootstrapClient(conn).Meet(ctx, r)
		if err != nil {
			return nil, errors.New(status.Convert(err).Message())
		}
		return said, nil
	}
}

// Service answers other nodes, before and after this one has a cluster.
type Service struct {
	clusterpb.UnimplementedBootstrapServer
	*Bootstrap
	Admission *Admission
}

// Serve answers connections of secret/1 until ctx ends.
func (s *Service) Serve(ctx context.Context, d *door.Door) error {
	server := grpc.NewServer(d.JoinServerOptions()...)
	clusterpb.RegisterBootstrapServer(server, s)
	defer context.AfterFunc(ctx, server.Stop)()
	if err := server.Serve(d.Listener(door.ProtocolSecret)); err != nil && ctx.Err() == nil {
		return fmt.Errorf("answer nodes with the cluster secret: %w", err)
	}
	return nil
}

// Meet tells who this node is, promises to wait for the caller, or admits it.
func (s *Service) Meet(ctx context.Context, r *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error) {
	from := r.GetFrom()
	if !state.ValidName(from.GetName()) || len(from.GetStoreId()) != len(s.StoreID) || state.CheckAddress("address", from.GetAddress(), true) != nil {
		return nil, status.Error(codes.InvalidArgument, "the caller does not say who it is")
	}
	if creds := s.Member.Credentials(); creds != nil {
		out := &clusterpb.MeetResponse{Node: s.self(ctx, nil), ClusterId: creds.Identity.Cluster, ClusterName: s.Admission.Cluster.State().Cluster().GetName()}
		if r.GetToken() {
			token, replace, err := s.Admission.Admit(ctx, from.GetName(), from.GetStoreId())
			if out.Token, out.Replace = token, replace; err != nil {
				out.Refusal = err.Error()
			}
		}
		return out, nil
	}
	s.called(from.GetAddress())
	out := &clusterpb.MeetResponse{}
	held := s.Member.Promise()
	if moved := held != nil && held.Store == hex.EncodeToString(from.GetStoreId()) && held.Address != from.GetAddress(); moved || r.GetPromise() {
		out.Refusal = s.promise(ctx, from)
	}
	out.Node = s.self(ctx, s.Member.Promise())
	return out, nil
}

// promise binds this node to a caller that wants to create the cluster. It returns a reason to
// refuse. Of two nodes that want to create one, the lower in order prevails.
func (s *Service) promise(ctx context.Context, from *clusterpb.BootstrapNode) string {
	held := s.Member.Promise()
	next := &entry.Promise{Founder: from.GetName(), Store: hex.EncodeToString(from.GetStoreId()), Address: from.GetAddress()}
	switch {
	case held == nil:
	case held.Store == next.Store: // it is given anew, so that no round gives it up for an older answer
	case !s.isOwn(held):
		return fmt.Sprintf("it waits for %s at %s. If %s is lost for good, run `muster cluster forget-founder` there", held.Founder, held.Address, held.Founder)
	case order(s.self(ctx, held), from) < 0:
		return "it creates the cluster itself"
	}
	if err := s.Member.SetPromise(held, next); err != nil {
		return err.Error()
	}
	return ""
}
