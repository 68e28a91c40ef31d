package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/pprof"
	"path"
	"strings"

	"github.com/klauspost/compress/gzhttp"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/blocks"
	"github.com/muster-metrics/muster/api/bucketadmin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/api/console"
	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/api/reports"
	"github.com/muster-metrics/muster/api/tenantview"
	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ingest"
	ingestrelabel "github.com/muster-metrics/muster/ingest/relabel"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// writeRoutes returns the handler of the write port, which serves the tenants' writes, queries and console.
func (n *Node) writeRoutes(senders *reports.Senders) http.Handler {
	mux := &n.writeRouter
	write := n.tenancy.Write(n.ingest.ServeWrite)
	for _, path := range []string{"/api/v1/receive", "/api/v1/write", "/api/v1/push"} {
		mux.HandleWrite("POST "+path, write)
		mux.HandleWrite("GET "+path, http.HandlerFunc(n.serveVectorCheck))
	}
	text := n.tenancy.Write(n.ingest.ServeText)
	mux.HandleWrite("POST /api/v1/import/prometheus", text)
	mux.HandleWrite("PUT /api/v1/import/prometheus", text)
	mux.HandleWrite("GET /api/v1/import/prometheus", withBody(text))
	export := n.tenancy.WriteOTLP(n.ingest.ServeOTLP)
	for _, path := range []string{"/api/v1/otlp/v1/metrics", "/api/v1/otlp"} {
		mux.HandleWrite("POST "+path, export)
	}
	ask := n.tenancy.CORS(n.cfg.CORSOrigins, n.Ready.closeIfReadsRefused(compressed(n.tenancy.FilteredQuery(n.prom.ServeTenant))))
	for _, path := range prom.Paths() {
		mux.HandleFiltered(path, ask)
	}
	status := n.tenancy.CORS(n.cfg.CORSOrigins, compressed(n.tenancy.Query(func(w http.ResponseWriter, r *http.Request, tenant string) {
		n.prom.Admit(w, r, tenant, func(w http.ResponseWriter, r *http.Request) { n.usage.ServeTenant(w, r, tenant) })
	})))
	mux.Handle("GET "+usage.StatusPath, status)
	if n.cfg.CORSOrigins.Enabled() {
		mux.Handle("OPTIONS "+usage.StatusPath, status)
	}
	own := n.tenancy.Query(n.queries.ServeTenant)
	for _, path := range prom.TenantQueryPaths() {
		mux.Handle(path, own)
	}
	for pattern, serve := range n.prom.Rules.TenantRoutes() {
		mux.Handle(pattern, n.tenancy.Query(serve))
	}
	view := tenantview.API{
		State:      n.Cluster.State,
		Admit:      n.prom.Admit,
		Usage:      n.usage.ForTenant,
		Metrics:    n.usage.MetricsForTenant,
		Refusals:   senders.Refusals,
		RuleGroups: n.prom.Rules.Summaries,
		Disruption: func(st *state.State, t *clusterpb.Tenant) *clusterstatus.Disruption {
			return clusterstatus.DisruptionOf(n.Cluster, st, t, n.Cluster.ReportedHealth())
		},
	}
	mux.HandleFiltered("GET /api/v1/tenant", compressed(n.tenancy.FilteredQuery(view.ServeIdentity)))
	for pattern, serve := range view.Routes() {
		mux.Handle(pattern, compressed(n.tenancy.Query(serve)))
	}
	mux.HandleFunc("/api/v1/admin/tsdb/delete_series", admin.RefuseTenantDeletion)
	mux.HandleFunc("/api/v1/tenants/{id}/admin/tsdb/delete_series", admin.RefuseTenantDeletion)
	// HAProxy checks with OPTIONS. POST is left out, so that a misdirected sender gets no 2xx.
	for _, method := range []string{http.MethodGet, http.MethodOptions} {
		mux.HandleFiltered(method+" /-/healthy", http.HandlerFunc(serveHealthy))
		mux.HandleFiltered(method+" /-/ready", http.HandlerFunc(n.Ready.serveTenants))
		mux.HandleFiltered(method+" /ready", http.HandlerFunc(n.Ready.serveTenants)) // Mimir's path, which Pyrra requests when it starts
	}
	// The console has no pattern, so that a sender that posts to / is told the right path.
	return toleratePathSlashes(&mux.ServeMux, console.ForTenants(ingest.UnknownPaths(n.ingest, n.tenancy.TenantOf)))
}

// serveVectorCheck responds to the GET with which Vector checks its remote write URL and credentials. Other clients
// get 405: a redirect turns a write into a GET, and its sender would take a 2xx status for an acknowledgement.
func (n *Node) serveVectorCheck(w http.ResponseWriter, r *http.Request) {
	if !strings.HasPrefix(strings.ToLower(r.UserAgent()), "vector/") || r.ContentLength != 0 {
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "send samples with POST, and health checks to /-/ready", http.StatusMethodNotAllowed)
		return
	}
	n.tenancy.Write(func(w http.ResponseWriter, r *http.Request, _ string) { n.Ready.serveTenants(w, r) }).ServeHTTP(w, r)
}

// withBody wraps the handler of a write with GET, as VictoriaMetrics' client library sends it. A GET without a body
// comes from a browser or from a redirect, and gets 405.
func withBody(write http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength == 0 || r.Method != http.MethodGet {
			w.Header().Set("Allow", "POST, PUT")
			http.Error(w, "send the lines as the body of a POST", http.StatusMethodNotAllowed)
			return
		}
		write.ServeHTTP(w, r)
	})
}

// toleratePathSlashes wraps mux so that it also serves paths with redundant slashes. Requests for
// paths that do not exist are passed to the `unknown` handler.
func toleratePathSlashes(mux *http.ServeMux, unknown http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if clean := path.Clean("/" + r.URL.Path); clean != r.URL.Path && r.URL.RawPath == "" {
			same, at := *r, *r.URL
			at.Path, same.URL = clean, &at
			r = &same
		}
		if h, pattern := mux.Handler(r); pattern == "" {
			probe := statusRecorder{header: http.Header{}}
			h.ServeHTTP(&probe, r)
			if probe.status == http.StatusNotFound { // the mux itself responds with 405 to a wrong method
				unknown.ServeHTTP(w, r)
				return
			}
		}
		mux.ServeHTTP(w, r)
	})
}

// statusRecorder is an http.ResponseWriter that records the status code and discards the body.
type statusRecorder struct {
	header http.Header
	status int
}

func (s *statusRecorder) Header() http.Header         { return s.header }
func (s *statusRecorder) WriteHeader(status int)      { s.status = status }
func (s *statusRecorder) Write(b []byte) (int, error) { return len(b), nil }

// operatorRoutes returns the handler of the operator port and the Unix socket. admin.Authorize
// checks access to each route.
func (n *Node) operatorRoutes(senders *reports.Senders) http.Handler {
	n.Reg.MustRegister(clusterstatus.NewProblemCollector(n.cfg.Name, n.Cluster))
	mux := &n.operatorRouter
	mux.Handle("GET /metrics", promhttp.HandlerFor(n.Reg, promhttp.HandlerOpts{Registry: n.Reg, EnableOpenMetrics: true}))
	mux.HandleFunc("/-/healthy", serveHealthy)
	mux.HandleFunc("/-/ready", n.Ready.serveOperators)
	t := n.cfg.Timing.WithDefaults()
	writers := reports.NewWriters(n.members, &n.tenancy.Writers, n.prom.RecentLabelValues)
	mux.Handle("/api/v1/", compressed(admin.New(n.Cluster, admin.Config{
		Name:             n.cfg.Name,
		Version:          n.cfg.Version,
		Waiting:          n.entry.waiting,
		Log:              n.component("admin"),
		Reports:          n.newReports(senders),
		Expiring:         reports.NewExpiring(n.members, n.Cluster.State, n.TSDB.Usage()),
		ExpiringInBucket: reports.NewExpiringInBucket(n.members, n.expiringInBucket),
		Bucket:           n.newBucketAdmin(),
		TenantSeries:     n.usage.Series,
		RetentionSizes:   n.usage.RetentionSizes,
		FullMetrics:      n.usage.FullMetricWarnings,
		LoweredLimits:    n.usage.LoweredLimitWarnings,
		CountSeries:      n.prom.CountSeries,
		Relabel:          relabelSeries,
		RuleGroups:       n.prom.Rules.Summaries,
		DoubledMetrics:   n.report.recorded.InFiles,
		GuessesNames:     n.guessesNames,
		SenderWarnings:   writers.Warnings,
		CAWarnings:       writers.CAWarnings,
		TokenUses:        n.tokenUses,
		StoppedTenants:   n.arrivals.Stopped,
		MaxRequestBytes:  n.cfg.MaxRequestBytes,
		ReadTimeout:      t.Wait,
		ChangeTimeout:    t.Ask + t.Wait,
	})))
	mux.Handle("GET /{$}", console.Handler())
	mux.Handle("GET /graph", console.Handler())
	mux.Handle("GET /console/", console.Handler())
	ask := compressed(http.HandlerFunc(n.prom.ServeOperator))
	for _, path := range prom.Paths() {
		mux.HandleFiltered(path, ask)
	}
	mux.Handle("GET "+usage.StatusPath, compressed(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.prom.Admit(w, r, "", n.usage.ServeOperator)
	})))
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/cmdline", serveProgramName)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return admin.Authorize(n.Cluster, n.trust, n.now, n.ports.Advertised("write"), admin.RejectUncleanPaths(mux))
}

// newReports builds the admin API handlers that return runtime data, keyed by route.
func (n *Node) newReports(senders *reports.Senders) map[string]admin.Report {
	current := n.Cluster.State
	differences := reports.NewDifferences(reports.DifferencesConfig{
		Store:   n.DataDir.StoreID,
		State:   current,
		Members: n.members,
		Compare: n.healer.Compare,
		Missed:  n.missed,
	})
	return map[string]admin.Report{
		"GET /api/v1/history":               reports.History(current, n.stats),
		"GET /api/v1/usage":                 n.usage.List,
		"GET /api/v1/tenants/{id}/usage":    n.usage.Tenant,
		"GET /api/v1/tenants/{id}/metrics":  n.usage.Metrics,
		"GET /api/v1/queries":               reports.ListQueries(current, n.queries),
		"DELETE /api/v1/queries/{id}":       reports.CancelQuery(n.queries),
		"GET /api/v1/senders":               senders.List,
		"GET /api/v1/tenants/{id}/refusals": senders.ListRefusals,
		"POST /api/v1/tenants/{id}/relabel": reports.NewRelabel(current, n.newRelabelTrial).Try,
		"GET /api/v1/blocks":                reports.Blocks(current, blocks.New(n.members, n.localBlocks)),
		"GET /api/v1/differences":           differences.List,
	}
}

// newBucketAdmin builds the handlers of imports and erasures.
func (n *Node) newBucketAdmin() map[string]admin.Handler {
	cfg := bucketadmin.Config{
		Node:          n.cfg.Name,
		Cluster:       n.Cluster,
		Members:       n.members,
		ReadTimeout:   n.cfg.Timing.WithDefaults().Wait,
		History:       n.bucketReads,
		Cleaner:       n.Cleaner,
		ConfirmUpload: n.confirmUpload,
		Now:           n.now,
		Log:           n.component("ship"),
	}
	if b := n.Bucket; b != nil {
		cfg.Bucket = b.objects
		cfg.Uploads = b.uploads
		cfg.Claim = b.claim
		cfg.Shipper = b.Shipper
		cfg.Catalogue = b.Catalogue
	}
	return bucketadmin.New(cfg)
}

// relabelSeries implements admin.Relabeler.
func relabelSeries(ctx context.Context, rules []*relabel.Config, series labels.Labels) labels.Labels {
	trial := ingestrelabel.Trial{Rules: rules}
	result, _, _ := trial.Run(ctx, series) // after an error, there are no labels
	return result
}

// newRelabelTrial prepares a dry run of relabeling rules for a tenant that exists in the control
// state.
func (n *Node) newRelabelTrial(tenant string, rules []*relabel.Config) (reports.Trial, error) {
	trial, err := n.ingest.RelabelTrial(tenant, rules)
	if errors.Is(err, ingest.ErrNoTenant) {
		return nil, fmt.Errorf("this node is catching up: %w", err)
	}
	if err != nil {
		return nil, err
	}
	return trial, nil
}

// compressed wraps a handler to gzip large JSON responses for clients that accept gzip.
var compressed = must(gzhttp.NewWrapper(gzhttp.MinSize(16<<10), gzhttp.ContentTypes([]string{"application/json"})))

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// expiringInBucket counts the blocks in the bucket that end at or before each tenant's limit. It
// returns nil if this node does not count the bucket's blocks.
func (n *Node) expiringInBucket(limits map[string]int64) *admin.BucketBlocks {
	if n.Bucket == nil {
		return nil
	}
	blocks, bytes, counted := n.Bucket.inventory.EndingBy(limits)
	if !counted {
		return nil
	}
	return &admin.BucketBlocks{Blocks: blocks, Bytes: bytes}
}
