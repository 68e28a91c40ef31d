package store

import (
	grpcprom "github.com/grpc-ecosystem/go-grpc-middleware/providers/prometheus"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
)

// CallMetrics returns NewServer options that record gRPC call metrics under the names that Thanos'
// dashboards and rules use. reg may be nil.
func CallMetrics(reg prometheus.Registerer) []grpc.ServerOption {
	m := grpcprom.NewServerMetrics(grpcprom.WithServerHandlingTimeHistogram(
		grpcprom.WithHistogramBuckets([]float64{.001, .01, .1, .3, .6, 1, 3, 6, 9, 20, 30, 60, 90, 120})))
	if reg != nil {
		reg.MustRegister(m)
	}
	count := m.StreamServerInterceptor()
	calls := func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		// Pass the unwrapped stream to the handler, because counting every message costs up to 5%
		// of a read.
		return count(srv, stream, info, func(srv any, _ grpc.ServerStream) error { return handle(srv, stream) })
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(m.UnaryServerInterceptor()), grpc.ChainStreamInterceptor(calls)}
}
