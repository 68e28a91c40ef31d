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

// thanosStore implements thanos.WriteableStore, so that a Thanos router can forward to this
// node like to one of its receivers. Each copy that the router sends is written to a quorum
// here; the later ones find the samples stored.
type thanosStore struct {
	ingester *Ingester
	may      func(ctx context.Context, tenant string) error
}

// RegisterThanosStore registers the service for Thanos routers. may returns an error if the
// caller may not write for a tenant.
func (i *Ingester) RegisterThanosStore(s grpc.ServiceRegistrar, may func(ctx context.Context, tenant string) error) {
	store := &thanosStore{i, may}
	desc := storepb.WriteableStore_ServiceDesc
	desc.Methods = []grpc.MethodDesc{{MethodName: "RemoteWrite", Handler: store.handle}} // the generated one decodes series
	s.RegisterService(&desc, nil)
}

func (s *thanosStore) handle(_ any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) { //nolint:revive // gRPC's order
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

// TapWrites refuses a router's write before it is read if the memory budget is used up.
// It is for grpc.InTapHandle.
func (i *Ingester) TapWrites(ctx context.Context, info *tap.Info) (context.Context, error) {
	if info.FullMethodName == storepb.WriteableStore_RemoteWrite_FullMethodName {
		if err := i.admission.Memory.RefusesWrites(); err != nil {
			return ctx, status.Error(codes.Unavailable, err.Error())
		}
	}
	return ctx, nil
}

// thanosMessage is a request in its wire form.
type thanosMessage struct{ buf *pool.Buffer }

// UnmarshalVT copies the bytes.
func (m *thanosMessage) UnmarshalVT(b []byte) error {
	m.buf = pool.Get(len(b))
	m.buf.B = append(m.buf.B, b...)
	return nil
}

// maxThanosTenants is how many tenants of a message are written at a time.
const maxThanosTenants = 8

// remoteWrite writes the series of each tenant and returns one status for all of them. Releases
// up to 0.42 send the series of one tenant, later ones a list of tenants.
func (s *thanosStore) remoteWrite(ctx context.Context, m *thanosMessage) (*storepb.WriteResponse, error) {
	i := s.ingester
	i.Account.Inflight.Inc()
	defer i.Account.Inflight.Dec()
	var req storepb.RawWriteRequest
	if err := req.UnmarshalVTUnsafe(m.buf.B); err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if req.Replica < 0 {
		return nil, status.Errorf(codes.InvalidArgument, "replica %d", req.Replica)
	}
	req.TimeseriesTenantData = append(req.TimeseriesTenantData, &storepb.RawTenantTuple{Tenant: req.Tenant, Timeseries: req.Timeseries})
	parts := slices.DeleteFunc(req.TimeseriesTenantData, func(p *storepb.RawTenantTuple) bool { return len(p.Timeseries) == 0 })
	for _, p := range parts { // check all before anything is stored
		p.Tenant = strings.Clone(p.Tenant) // storages keep the name
		if p.Tenant == "" {
			return nil, status.Error(codes.InvalidArgument, "series without a tenant")
		}
		if err := s.may(ctx, p.Tenant); err != nil {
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
			// The further copies of a router have the same samples.
			rep, err := i.writeForwarded(ctx, p, req.Replica > 0)
			if err != nil {
				i.countRefusedTuple(ctx, p.Tenant, err)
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

// countRefusedTuple accounts for a tenant's part of a message that was refused as a whole.
func (i *Ingester) countRefusedTuple(ctx context.Context, tenant string, err error) {
	if v := i.fence.Latest(); v == nil || !v.Knows(tenant) { // a router can invent any tenant
		tenant = ""
	}
	i.Account.RefusedPart(account.RouterOf(ctx, tenant), 0, statusOf(err), account.Excerpt(err.Error()))
}

// writeForwarded writes what a message has for one tenant. After an error nothing of it was
// stored.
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
	b, err := i.layOut(ctx, p.Tenant, routingView{v, t}, remoteWrite1, size, memory, func(lim wire.Limits, b *wire.Batch) error {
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
	if err == nil && (!t.IsNew() || rep.Stored > 0) { // a router can invent any tenant
		i.Account.Forwarded(who, rep)
	}
	return rep, err
}

// grpcError returns the error that a Thanos router understands. AlreadyExists means refused for
// good, whatever the reason: the router answers 409 and the sender drops the samples.
// Everything else is sent again, also InvalidArgument, which the router turns into 503. After
// Unavailable the router avoids this node for a moment, so a standby that waits gets Aborted. A deleted or suspended tenant (403 in
// HTTP) is AlreadyExists too, or its senders would repeat forever.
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
	case r.OnlyWaits() && len(failed) == 0:
		return status.Error(codes.Aborted, text)
	case code == http.StatusServiceUnavailable:
		return status.Error(codes.Unavailable, text)
	case code == http.StatusTooManyRequests:
		return status.Error(codes.ResourceExhausted, text)
	default:
		return status.Error(codes.AlreadyExists, text)
	}
}
