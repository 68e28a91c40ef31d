package store

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/infopb"
	"github.com/muster-metrics/muster/proto/statuspb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// Data is the node's own storage. It is implemented by *tsdb.DB.
type Data interface {
	// Keys returns the tenants that have a directory.
	Keys() []tsdb.Key
	// ChunkQuerier reads one tenant. Times are Unix milliseconds, inclusive. The caller closes
	// it; chunks and strings are valid until then.
	ChunkQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error)
	Status(key tsdb.Key) tsdb.Status
	// Exemplars returns the exemplars in [mint, maxt] of the series that match any selector.
	Exemplars(ctx context.Context, key tsdb.Key, mint, maxt int64, selectors ...[]*labels.Matcher) ([]exemplar.QueryResult, error)
	// Metadata returns the metadata of the tenant's metric families.
	Metadata(ctx context.Context, key tsdb.Key) ([]tsdb.Metadata, error)
	// HeadStats returns the top limit metrics, labels and label values by number of series in the
	// head. It returns nil while the tenant is not open.
	HeadStats(key tsdb.Key, limit int) *promtsdb.Stats
}

// Config configures a Server.
type Config struct {
	// Node is this node's name, which is used as the value of the replica label.
	Node string
	// State returns the latest control state, which is never nil.
	State func() *state.State
	// Ready returns an error while the node must not serve reads. If it is nil, the node is always
	// ready.
	Ready func() error
	// TenantOf returns the tenant that the caller's certificate is bound to, and whether it is
	// bound to one. If it is not, or if TenantOf is nil, the caller may read all tenants.
	TenantOf func(ctx context.Context) (tenant string, bound bool)
	// MetricUses records the selectors of requests. It may be nil.
	MetricUses *metricuse.Tracker
	// HasMarks reports whether a tenant's blocks in the bucket that overlap [mint, maxt] may have the label
	// exported.Mark. It is nil if the node has no bucket.
	HasMarks func(key tsdb.Key, mint, maxt int64) bool
	// Concurrency is the maximum number of concurrent calls per caller; further calls wait. The
	// limit for all callers together is twice as high. Default 32.
	Concurrency int
	// Memory limits the total memory of all reads on this node. If it is nil, there is no limit.
	Memory *budget.Memory
}

// errNotReady is the same error that Thanos Receive returns until it is ready for reads.
var errNotReady = status.Error(codes.Unavailable, "Not ready")

// Server implements the gRPC services of the store door: thanos.Store, thanos.Exemplars,
// thanos.Metadata, thanos.Status and thanos.info.Info.
type Server struct {
	storepb.UnimplementedStoreServer
	storepb.UnimplementedExemplarsServer
	storepb.UnimplementedMetadataServer
	infopb.UnimplementedInfoServer
	statuspb.UnimplementedStatusServer

	cfg     Config
	data    Data
	log     *slog.Logger
	gate    *querylimit.Gate
	metrics *metrics
	parser  parser.Parser
}

// New returns a Server that reads from data. The logger and the registerer may be nil.
func New(cfg Config, data Data, log *slog.Logger, reg prometheus.Registerer) *Server {
	cfg.Concurrency = cmp.Or(cfg.Concurrency, 32)
	return &Server{
		cfg: cfg, data: data, log: cmp.Or(log, slog.New(slog.DiscardHandler)), metrics: newMetrics(reg),
		gate: querylimit.NewGate(func() int { return 2 * cfg.Concurrency }), parser: parser.NewParser(parser.Options{}),
	}
}

// Register adds the services to a gRPC server.
func (s *Server) Register(r grpc.ServiceRegistrar) {
	storepb.RegisterStoreServer(r, s)
	storepb.RegisterExemplarsServer(r, s)
	storepb.RegisterMetadataServer(r, s)
	infopb.RegisterInfoServer(r, s)
	statuspb.RegisterStatusServer(r, s)
	grpc_health_v1.RegisterHealthServer(r, healthServer{ready: s.cfg.Ready})
}

// tenantView is one tenant's TSDB as it is presented to Thanos.
type tenantView struct {
	key tsdb.Key
	// external holds the labels that are added to all of the tenant's series.
	external labels.Labels
	data     Data
}

// visibleTenants returns the TSDBs that the caller may read. It skips the TSDBs of deleted tenants,
// whose data is being removed, even if a new tenant with the same ID exists.
func (s *Server) visibleTenants(ctx context.Context) ([]tenantView, error) {
	if s.cfg.Ready != nil {
		if err := s.cfg.Ready(); err != nil {
			return nil, errNotReady
		}
	}
	st := s.cfg.State()
	if st.Cluster() == nil || st.Settings() == nil {
		return nil, errNotReady
	}
	var only string
	bound := false
	if s.cfg.TenantOf != nil {
		only, bound = s.cfg.TenantOf(ctx)
	}
	visible := func(key tsdb.Key) bool {
		t := st.Tenant(key.Tenant)
		return (!bound || key.Tenant == only) && t != nil && t.Incarnation == key.Incarnation
	}
	var out []tenantView
	for _, key := range s.data.Keys() {
		if visible(key) {
			external := labels.FromStrings(st.Settings().TenantLabel, key.Tenant, st.Settings().ReplicaLabel, s.cfg.Node)
			out = append(out, tenantView{key: key, external: external, data: s.data})
		}
	}
	return out, nil
}

// waitTurn blocks until the concurrency limit allows the call to run. The caller must call the
// returned function when the call has finished.
func (s *Server) waitTurn(ctx context.Context) (leave func(), err error) {
	s.metrics.pending.Inc()
	defer s.metrics.pending.Dec()
	leave, err = s.gate.Start(ctx, s.boundTenant(ctx))
	if err != nil {
		return nil, budget.StatusError(ctx, "wait for other calls to finish", err)
	}
	return leave, nil
}
