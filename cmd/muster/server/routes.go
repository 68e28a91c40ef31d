package server

import (
	"net/http"
	"net/http/pprof"
	"path"
	"time"

	"github.com/klauspost/compress/gzhttp"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/console"
	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/api/store"
	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/ingest"
	"github.com/muster-metrics/muster/ingest/admit"
)

// writeRoutes returns the handler of the write port, which serves the tenants' writes and queries.
func (n *Node) writeRoutes() http.Handler {
	mux := http.NewServeMux()
	write := n.tenancy.Write(n.ingest.ServeWrite)
	for _, path := range []string{"/api/v1/receive", "/api/v1/write", "/api/v1/push"} {
		mux.Handle("POST "+path, write)
	}
	export := n.tenancy.WriteOTLP(n.ingest.ServeOTLP)
	for _, path := range []string{"/api/v1/otlp/v1/metrics", "/api/v1/otlp"} {
		mux.Handle("POST "+path, export)
	}
	ask := n.Ready.closeUnlessRead(compressed(n.tenancy.Query(n.prom.ServeTenant)))
	for _, path := range prom.Paths() {
		mux.Handle(path, ask)
	}
	mux.Handle("GET "+usage.StatusPath, compressed(n.tenancy.Query(func(w http.ResponseWriter, r *http.Request, tenant string) {
		n.prom.Admit(w, r, tenant, func(w http.ResponseWriter, r *http.Request) { n.usage.ServeTenant(w, r, tenant) })
	})))
	own := n.tenancy.Query(n.queries.ServeTenant)
	for _, path := range prom.TenantQueryPaths() {
		mux.Handle(path, own)
	}
	return forgivePaths(mux, ingest.UnknownPaths(n.ingest, n.tenancy.TenantOf))
}

// forgivePaths also serves paths with redundant slashes. Requests for paths that do not exist go to
// unknown.
func forgivePaths(mux *http.ServeMux, unknown http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if clean := path.Clean("/" + r.URL.Path); clean != r.URL.Path && r.URL.RawPath == "" {
			same, at := *r, *r.URL
			at.Path, same.URL = clean, &at
			r = &same
		}
		if h, pattern := mux.Handler(r); pattern == "" {
			answer := bufferedAnswer{header: http.Header{}}
			if h.ServeHTTP(&answer, r); answer.status == http.StatusNotFound { // the mux itself responds with 405 to a wrong method
				unknown.ServeHTTP(w, r)
				return
			}
		}
		mux.ServeHTTP(w, r)
	})
}

// operatorRoutes returns the handler of the operator port and the Unix socket. admin.Authorize
// checks access to each route.
func (n *Node) operatorRoutes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(n.Reg, promhttp.HandlerOpts{Registry: n.Reg, EnableOpenMetrics: true}))
	mux.HandleFunc("/-/healthy", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("healthy\n")) })
	mux.Handle("/-/ready", n.Ready)
	t := n.cfg.Timing.WithDefaults()
	mux.Handle("/api/v1/", compressed(admin.New(n.Cluster, admin.Config{
		Name: n.cfg.Name, Version: n.cfg.Version, Waiting: n.entry.waiting, Reports: n.reports(), Expiring: newExpiringReport(n), Log: n.component("admin"),
		ReadTimeout: t.Wait, ChangeTimeout: t.Ask + t.Wait,
	})))
	mux.Handle("GET /{$}", console.Handler())
	mux.Handle("GET /console/", console.Handler())
	ask := compressed(http.HandlerFunc(n.prom.ServeOperator))
	for _, path := range prom.Paths() {
		mux.Handle(path, ask)
	}
	mux.Handle("GET "+usage.StatusPath, compressed(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.prom.Admit(w, r, "", n.usage.ServeOperator)
	})))
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return admin.Authorize(n.Cluster.State, n.now, admin.RejectUncleanPaths(mux))
}

// reports returns the admin API handlers that collect their data from all members, keyed by route.
func (n *Node) reports() map[string]admin.Report {
	return map[string]admin.Report{
		"GET /api/v1/history":               n.reportHistory,
		"GET /api/v1/usage":                 n.usage.List,
		"GET /api/v1/tenants/{id}/usage":    n.usage.Tenant,
		"GET /api/v1/queries":               n.listQueries,
		"DELETE /api/v1/queries/{id}":       n.cancelQuery,
		"GET /api/v1/senders":               n.senders.listSenders,
		"GET /api/v1/tenants/{id}/refusals": n.senders.listRefusals,
		"POST /api/v1/tenants/{id}/relabel": n.tryRelabel,
		"GET /api/v1/blocks":                reportBlocks(n),
		"GET /api/v1/differences":           n.differences.answer,
	}
}

// compressed wraps a handler to gzip large JSON responses for clients that accept it.
var compressed = must(gzhttp.NewWrapper(gzhttp.MinSize(16<<10), gzhttp.ContentTypes([]string{"application/json"})))

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newStoreDoor builds the gRPC server that serves the Thanos StoreAPI and accepts writes forwarded
// by Thanos routers. A forwarded write has the same size limit as a decompressed write on the write
// port.
func (n *Node) newStoreDoor(opts []grpc.ServerOption) *grpc.Server {
	limits := admit.Config{MaxDecodedBytes: n.cfg.MaxDecodedBytes, MemoryBudget: n.cfg.MemoryBudget}.WithDefaults()
	opts = append(opts,
		// Close the connections of clients that never complete the handshake or have disappeared.
		grpc.ConnectionTimeout(firstByteTimeout), grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute, Timeout: firstByteTimeout}),
		grpc.MaxRecvMsgSize(int(limits.MaxDecodedBytes)), grpc.InTapHandle(n.ingest.TapWrites))
	s := store.NewServer(append(store.CallMetrics(n.Reg), opts...)...)
	n.store.Register(s)
	n.ingest.RegisterThanosStore(s, n.mayForward)
	return s
}
