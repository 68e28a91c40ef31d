package ingest

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/storepb"
)

// thanosStore implements thanos.WriteableStore, so that a Thanos router can forward writes to this
// node as it does to a Thanos receiver. If the router replicates a request, each copy is written to
// a quorum; the later copies find their samples already stored.
type thanosStore struct {
	ingester  *Ingester
	authorize func(ctx context.Context, tenant string) error
}

// RegisterThanosStore registers the gRPC service for Thanos routers. The authorize callback must
// return an error if the caller is not allowed to write to a tenant.
func (i *Ingester) RegisterThanosStore(s grpc.ServiceRegistrar, authorize func(ctx context.Context, tenant string) error) {
	store := &thanosStore{i, authorize}
	desc := storepb.WriteableStore_ServiceDesc
	desc.Methods = []grpc.MethodDesc{{MethodName: "RemoteWrite", Handler: store.handle}} // replaces the generated gRPC handler, which would decode every series
	s.RegisterService(&desc, nil)
}

func (s *thanosStore) handle(_ any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) { //nolint:revive // gRPC fixes the parameter order
	m := &thanosMessage{}
	if err := decode(m); err != nil {
		return nil, err
	}
	defer m.buf.Release()
	write := func(ctx context.Context, _ any) (any, error) { return s.remoteWrite(ctx, m) }
	if interceptor == nil {
		return write(ctx, m)
	}
	return interceptor(ctx, m, &grpc.UnaryServerInfo{Server: s, FullMethod: storepb.WriteableStore_RemoteWrite_FullMethodName}, write)
}

// TapWrites refuses a Thanos router's write before reading it if the node is near its memory
// budget. Pass it to grpc.InTapHandle.
func (i *Ingester) TapWrites(ctx context.Context, info *tap.Info) (context.Context, error) {
	if info.FullMethodName == storepb.WriteableStore_RemoteWrite_FullMethodName {
		if err := i.admission.Memory.RefusesWrites(); err != nil {
			return ctx, status.Error(codes.Unavailable, err.Error())
		}
	}
	return ctx, nil
}

// thanosMessage is a Thanos write request that has not been decoded yet.
type thanosMessage struct{ buf *pool.Buffer }

// UnmarshalVT copies the encoded message into a pooled buffer.
func (m *thanosMessage) UnmarshalVT(b []byte) error {
	m.buf = pool.Get(len(b))
	m.buf.B = append(m.buf.B, b...)
	return nil
}

// maxThanosTenants is the number of tenants of one message that are written concurrently.
const maxThanosTenants = 8

// remoteWrite writes the series of each tenant and returns one status for all of them. Thanos up to
// 0.42 sends the series of one tenant per message; later releases send a list of tenants.
func (s *thanosStore) remoteWrite(ctx context.Context, m *thanosMessage) (*storepb.WriteResponse, error) {
	i := s.ingester
	i.Account.Inflight.Inc()
	defer i.Account.Inflight.Dec()
	var req storepb.RawWriteRequest
	if err := req.UnmarshalVTUnsafe(m.buf.B); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if req.Replica < 0 {
		return nil, status.Errorf(codes.InvalidArgument, "invalid replica number %d", req.Replica)
	}
	req.TimeseriesTenantData = append(req.TimeseriesTenantData, &storepb.RawTenantTuple{Tenant: req.Tenant, Timeseries: req.Timeseries})
	parts := slices.DeleteFunc(req.TimeseriesTenantData, func(p *storepb.RawTenantTuple) bool { return len(p.Timeseries) == 0 })
	for _, p := range parts { // authorize all tenants before storing anything
		p.Tenant = strings.Clone(p.Tenant) // copy the name out of the pooled buffer, because the storage retains it
		if p.Tenant == "" {
			return nil, status.Error(codes.InvalidArgument, "the request has series without a tenant")
		}
		if err := s.authorize(ctx, p.Tenant); err != nil {
			return nil, status.Error(codes.PermissionDenied, err.Error())
		}
	}
	all := &account.Result{}
	var mu sync.Mutex
	var failed []error
	var g errgroup.Group
	g.SetLimit(maxThanosTenants)
	for _, p := range parts {
		g.Go(func() error {
			// A Thanos router numbers its copies of a request. Copies after the first repeat the
			// same samples.
			rep, err := i.writeForwarded(ctx, p, req.Replica > 0)
			if err != nil {
				i.countRefusedTuple(ctx, p.Tenant, err)
				i.reportFailure(p.Tenant, statusOf(err))
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed = append(failed, err)
				return nil
			}
			all.Add("", rep)
			return nil
		})
	}
	_ = g.Wait()
	if err := grpcError(all, failed); err != nil {
		return nil, err
	}
	return &storepb.WriteResponse{}, nil
}

// countRefusedTuple records that one tenant's part of a message was refused entirely.
func (i *Ingester) countRefusedTuple(ctx context.Context, tenant string, err error) {
	if v := i.fence.Latest(); v == nil || !v.Knows(tenant) { // do not track unknown tenants: a Thanos router can send arbitrary names
		tenant = ""
	}
	i.Account.RefusedPart(account.RouterOf(ctx, tenant), 0, statusOf(err), account.Excerpt(err.Error()))
}

// writeForwarded writes one tenant's series from a Thanos router's message. If it returns an error,
// none of them were stored.
func (i *Ingester) writeForwarded(ctx context.Context, p *storepb.RawTenantTuple, repeat bool) (*account.Result, error) {
	if v := i.fence.Latest(); v != nil && v.Admit != nil {
		if err := v.Admit(ctx, p.Tenant, p.Tenant); err != nil {
			return nil, err
		}
	}
	v, t, err := i.lookupTenant(ctx, p.Tenant)
	if err != nil {
		return nil, err
	}
	if err := i.countOverRate(i.Rates.Admit(p.Tenant, t), false); err != nil {
		return nil, err
	}
	size := int64(p.SizeVT())
	memory, err := i.admission.Decoded.Reserve(ctx, p.Tenant, size+remoteWrite1.frames(size))
	if err != nil {
		return nil, err
	}
	b, err := i.layOut(ctx, p.Tenant, routingView{v, t}, bodyFormat{protocol: remoteWrite1}, size, memory, func(lim wire.Limits, b *wire.Batch) error {
		return wire.WalkSeries(p.Timeseries, lim, b)
	})
	if err != nil {
		return nil, err
	}
	defer b.release()
	if !t.IsNew() {
		i.Account.Remember(p.Tenant)
	}
	who := account.RouterOf(ctx, p.Tenant)
	b.from = who.From
	rep, err := i.writeBatch(ctx, p.Tenant, routingView{v, t}, b, repeat)
	if err == nil && (!t.IsNew() || rep.Stored > 0) { // do not track unknown tenants: a Thanos router can send arbitrary names
		i.Account.Forwarded(who, rep)
	}
	return rep, err
}

// grpcError converts the result of a write to a gRPC error that a Thanos router handles correctly.
//
// AlreadyExists stands for every permanent refusal: the router responds with 409 and the sender
// drops the samples. That includes a deleted or suspended tenant (403 over HTTP), whose senders
// would otherwise retry forever. All other codes cause a retry, even InvalidArgument, which the
// router turns into 503. After Unavailable the router avoids this node briefly, so Aborted is
// returned instead if only HA deduplication is holding back a standby sender's samples, or a tenant is
// throttled.
func grpcError(r *account.Result, failed []error) error {
	code, text := http.StatusNoContent, ""
	if r.Samples+r.DeferredExemplars+r.Waiting > 0 {
		code, text = r.Answer()
	}
	for _, err := range failed {
		if c := statusOf(err); code/100 == 2 || c == http.StatusServiceUnavailable || c == http.StatusTooManyRequests && code != http.StatusServiceUnavailable {
			code, text = c, errors.Join(errors.New(err.Error()), errors.New(text)).Error()
		}
	}
	switch {
	case code/100 == 2:
		return nil
	case (r.OnlyWaits() || r.IsThrottled()) && len(failed) == 0:
		return status.Error(codes.Aborted, text)
	case code == http.StatusServiceUnavailable:
		return status.Error(codes.Unavailable, text)
	case code == http.StatusTooManyRequests:
		return status.Error(codes.ResourceExhausted, text)
	default:
		return status.Error(codes.AlreadyExists, text)
	}
}
