package trust

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// PlainServerOptions makes a gRPC server without TLS refuse untrusted clients, except for health checks.
func (g *Guard) PlainServerOptions() []grpc.ServerOption {
	unary := func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if err := g.admitCall(ctx, info.FullMethod); err != nil {
			return nil, err
		}
		return next(ctx, req)
	}
	stream := func(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		if err := g.admitCall(ss.Context(), info.FullMethod); err != nil {
			return err
		}
		return next(srv, ss)
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(unary), grpc.ChainStreamInterceptor(stream)}
}

// admitCall refuses with Unavailable, which makes a Thanos router's senders retry.
func (g *Guard) admitCall(ctx context.Context, method string) error {
	if strings.HasPrefix(method, "/grpc.health.v1.Health/") {
		return nil
	}
	c := Client{Writes: strings.HasPrefix(method, "/thanos.WriteableStore/")}
	if p, ok := peer.FromContext(ctx); ok {
		c.Address = AddressOf(p.Addr.String())
	}
	if refusal := g.Admit(c); refusal != nil {
		return status.Error(codes.Unavailable, refusal.Error())
	}
	return nil
}
