package store

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"
)

// healthServer reports SERVING while the node is ready for reads, so that load balancers skip nodes
// that are not.
type healthServer struct {
	grpc_health_v1.UnimplementedHealthServer
	ready func() error
}

const healthInterval = time.Second

func (h healthServer) status() *grpc_health_v1.HealthCheckResponse {
	if h.ready != nil && h.ready() != nil {
		return &grpc_health_v1.HealthCheckResponse{Status: grpc_health_v1.HealthCheckResponse_NOT_SERVING}
	}
	return &grpc_health_v1.HealthCheckResponse{Status: grpc_health_v1.HealthCheckResponse_SERVING}
}

func (h healthServer) Check(context.Context, *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	return h.status(), nil
}

// Watch sends the current health status, and sends it again whenever it changes.
func (h healthServer) Watch(_ *grpc_health_v1.HealthCheckRequest, stream grpc.ServerStreamingServer[grpc_health_v1.HealthCheckResponse]) error {
	every := time.NewTicker(healthInterval)
	defer every.Stop()
	for last := grpc_health_v1.HealthCheckResponse_UNKNOWN; ; {
		if now := h.status(); now.Status != last {
			if err := stream.Send(now); err != nil {
				return err
			}
			last = now.Status
		}
		select {
		case <-stream.Context().Done():
			return stream.Context().Err()
		case <-every.C:
		}
	}
}
