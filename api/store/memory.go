package store

import (
	"context"

	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// boundTenant returns the tenant to which the caller's certificate is bound, or "" if the caller
// may read all tenants.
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

// chargedStream is a server stream that charges a memory account for the messages it sends.
type chargedStream[T any] struct {
	grpc.ServerStreamingServer[T]
	memory budget.Stream
}

// Send reserves memory for a message and sends it. It returns once the message has been encoded.
func (c *chargedStream[T]) Send(resp *T) error {
	if m, ok := any(resp).(message); ok {
		if err := c.memory.Charge(m.SizeVT()); err != nil {
			return err
		}
	}
	return c.ServerStreamingServer.Send(resp)
}
