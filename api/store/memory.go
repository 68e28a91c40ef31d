package store

import (
	"context"

	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/api/budget"
)

// boundTenant is the tenant of the caller's certificate; "" if it may read all tenants.
func (s *Server) boundTenant(ctx context.Context) string {
	if s.cfg.TenantOf == nil {
		return ""
	}
	tenant, _ := s.cfg.TenantOf(ctx)
	return tenant
}

// openAccount opens the memory account of one call. The caller closes it.
func (s *Server) openAccount(ctx context.Context) *budget.Account {
	return s.cfg.Memory.Open(s.boundTenant(ctx))
}

// chargedStream charges a stream for its messages.
type chargedStream[T any] struct {
	grpc.ServerStreamingServer[T]
	memory budget.Stream
}

// Send returns when the message is encoded.
func (c *chargedStream[T]) Send(resp *T) error {
	if m, ok := any(resp).(message); ok {
		if err := c.memory.Charge(m.SizeVT()); err != nil {
			return err
		}
	}
	return c.ServerStreamingServer.Send(resp)
}
