package store

import (
	"context"
	"log/slog"
	"math"
	"runtime/debug"
	"slices"
	"time"

	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/recovery"
	_ "github.com/mostynb/go-grpc-compression/snappy" // registers the snappy compressor, which clients may be configured to use
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"
)

// keepaliveMinTime must be less than a Querier's 10s ping interval, because gRPC closes the
// connections of clients that ping more often than allowed.
const keepaliveMinTime = 5 * time.Second

// NewServer returns a gRPC server with the settings that Thanos clients expect: messages of any
// size, frequent keepalives, snappy compression and reflection. The caller can pass further
// options, such as credentials. Interceptors among them see a panic in the service as an error.
func NewServer(opts ...grpc.ServerOption) *grpc.Server {
	onPanic := recovery.WithRecoveryHandlerContext(PanicError)
	all := slices.Concat([]grpc.ServerOption{
		grpc.MaxRecvMsgSize(math.MaxInt32),
		grpc.MaxSendMsgSize(math.MaxInt32),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveMinTime, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 30 * time.Second, Timeout: 20 * time.Second}),
		grpc.ForceServerCodecV2(newCodec()),
	}, opts, []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(recovery.UnaryServerInterceptor(onPanic)),
		grpc.ChainStreamInterceptor(recovery.StreamServerInterceptor(onPanic)),
	})
	srv := grpc.NewServer(all...)
	reflection.Register(srv)
	return srv
}

// PanicError turns a panic into an error, so that one bad request cannot stop the node.
func PanicError(ctx context.Context, p any) error {
	method, _ := grpc.Method(ctx)
	slog.Error("gRPC call panicked", "method", method, "panic", p, "stack", string(debug.Stack()))
	return status.Errorf(codes.Internal, "%s: panic: %v", method, p)
}
