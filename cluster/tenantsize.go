package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Measurer is an optional interface of the sample storage (Local) for reporting the size of a
// tenant on this node.
type Measurer interface {
	// TenantSize returns the number of the tenant's active series whose first replica is on this
	// node, and the tenant's bytes on this node's disk.
	TenantSize(tenant string, incarnation uint64) (series, bytes int64)
}

// TenantSize is the cluster-wide size of a tenant.
type TenantSize struct {
	// Series counts each active series once. Bytes is the disk usage of all replicas.
	Series, Bytes int64
	// Silent lists the members that did not respond.
	Silent []string
}

// tenantSizeTimeout is the timeout for collecting a tenant's size from the members.
const tenantSizeTimeout = 2 * time.Second

// TenantSize sums a tenant's size over the live members. It also works for a deleted tenant that
// still has data.
func (n *Node) TenantSize(ctx context.Context, id string) TenantSize {
	st := n.State()
	t := st.TenantWithData(id)
	if t == nil {
		return TenantSize{}
	}
	ctx, cancel := context.WithTimeout(ctx, tenantSizeTimeout)
	defer cancel()
	req := &clusterpb.TenantSizeRequest{Tenant: id, Incarnation: t.GetIncarnation()}
	live := map[string]bool{n.cfg.Name: true}
	for _, h := range n.Health() {
		if health.HeardWithin(h, n.cfg.Timing.Fresh) {
			live[h.GetReport().GetNode()] = true
		}
	}
	var out TenantSize
	var mu sync.Mutex
	var work sync.WaitGroup
	for _, m := range st.Members() {
		if !live[m.GetName()] {
			mu.Lock()
			out.Silent = append(out.Silent, m.GetName())
			mu.Unlock()
			continue
		}
		work.Go(func() {
			size, err := requestTenantSize(ctx, &n.cfg, m.GetName(), req)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				out.Silent = append(out.Silent, m.GetName())
				return
			}
			out.Series += size.GetSeries()
			out.Bytes += size.GetBytes()
		})
	}
	work.Wait()
	slices.Sort(out.Silent)
	return out
}

func requestTenantSize(ctx context.Context, cfg *Config, node string, req *clusterpb.TenantSizeRequest) (*clusterpb.TenantSizeResponse, error) {
	if node == cfg.Name {
		return localTenantSize(cfg.Local, req), nil
	}
	conn, err := cfg.Door.Dial(ctx, node)
	if err == nil {
		err = roster.Connected(ctx, conn)
	}
	if err != nil {
		return nil, err
	}
	return clusterpb.NewControlClient(conn).TenantSize(ctx, req)
}

func localTenantSize(local Local, req *clusterpb.TenantSizeRequest) *clusterpb.TenantSizeResponse {
	out := &clusterpb.TenantSizeResponse{}
	if m, ok := local.(Measurer); ok {
		out.Series, out.Bytes = m.TenantSize(req.GetTenant(), req.GetIncarnation())
	}
	return out
}

// TenantSize returns the size of a tenant on this node.
func (c *control) TenantSize(ctx context.Context, r *clusterpb.TenantSizeRequest) (*clusterpb.TenantSizeResponse, error) {
	if _, _, err := c.caller(ctx); err != nil {
		return nil, err
	}
	if !state.ValidTenantID(r.GetTenant()) {
		return nil, status.Errorf(codes.InvalidArgument, "invalid tenant ID %s", state.Quote(r.GetTenant()))
	}
	return localTenantSize(c.node.cfg.Local, r), nil
}
