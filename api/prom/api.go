package prom

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/api/budget"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
)

// defaultLookback is how old a sample may be to count as current, unless the request says it.
const defaultLookback = 5 * time.Minute

// defaultSubqueryStep is the step of a subquery that has none.
const defaultSubqueryStep = time.Minute

// Config configures an API. Self, State, Local and Dial are required.
type Config struct {
	// Self is this node's name, and Local reads its own store.
	Self  string
	Local *Reader
	// State returns the newest control state; never nil.
	State func() *state.State
	// Dial connects to the other members' Read service.
	Dial Dial
	// ReadPoint returns a revision that includes every change committed before the call, once
	// this node has applied it. If it fails, no answer counts as complete. Nil: State is
	// always current.
	ReadPoint func(ctx context.Context) (uint64, error)

	// Timing stretches the wait for ReadPoint in simulations.
	Timing timing.Timing
	// MemberTimeout is how long a member may be silent. Default 10s.
	MemberTimeout time.Duration
	// MaxBytes bounds what a query reads from the stores, by its size in memory. Default 2
	// GiB.
	MaxBytes int64
	// Memory bounds the memory of all queries on this node. Nil bounds nothing.
	Memory *budget.Memory
	// Version is shown in buildinfo.
	Version string
	// Now is the clock. Default time.Now.
	Now func() time.Time
	Log *slog.Logger
	Reg prometheus.Registerer
}

func (c Config) withDefaults() Config {
	c.MemberTimeout = cmp.Or(c.MemberTimeout, 10*time.Second)
	c.MaxBytes = cmp.Or(c.MaxBytes, 2<<30)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.Now == nil {
		c.Now = time.Now
	}
	return c
}

// API serves Prometheus' query API, for one tenant or for all.
type API struct {
	cfg     Config
	log     *slog.Logger
	members *memberClient
	parser  parser.Parser
	// tolerant also accepts experimental functions, as the engine does.
	tolerant parser.Parser
	began    time.Time
	engines  *engineCache
	gate     *budget.Gate
	metrics  *metrics
	point    readPoint
	running  runningQueries
}

// New makes the query API.
func New(cfg Config) *API {
	cfg = cfg.withDefaults()
	tolerant := parser.NewParser(parser.Options{EnableExperimentalFunctions: true})
	a := &API{
		cfg: cfg,
		log: cfg.Log,
		members: &memberClient{
			self: cfg.Self, local: cfg.Local, dial: cfg.Dial, timeout: cfg.MemberTimeout, now: cfg.Now,
		},
		parser: parser.NewParser(parser.Options{}), tolerant: tolerant, began: time.Now(),
		engines: newEngineCache(promql.EngineOpts{
			Logger: cfg.Log, Reg: cfg.Reg,
			LookbackDelta: defaultLookback, EnableAtModifier: true, EnableNegativeOffset: true, EnablePerStepStats: true, Parser: tolerant,
			NoStepSubqueryIntervalFn: func(int64) int64 { return defaultSubqueryStep.Milliseconds() },
		}),
		point: readPoint{ask: cfg.ReadPoint, now: cfg.Now, timing: cfg.Timing},
	}
	a.gate = budget.NewGate(func() int { return int(a.limits().Concurrency) })
	a.metrics = newMetrics(a, cfg.Reg)
	a.engines.withMaxSamples(int(a.limits().Samples)) // registers its metrics before the first query
	return a
}

// limits are those of the cluster's settings. No query gets more samples than fit into its
// memory.
func (a *API) limits() state.QuerySettings {
	q := a.cfg.State().QuerySettings()
	if most := a.cfg.Memory.MaxPerRead(); most > 0 {
		q.Samples = min(q.Samples, most/pointBytes)
	}
	return q
}

// Paths are the patterns for http.ServeMux that the API serves.
func Paths() []string {
	var paths []string
	for _, e := range endpoints {
		paths = append(paths, "/api/v1/"+e.name)
	}
	return append(paths, "/api/v1/label/{name}/values")
}

// ServeTenant answers a request of a tenant. An unknown tenant has no series.
func (a *API) ServeTenant(w http.ResponseWriter, r *http.Request, tenant string) {
	a.serve(w, r, scope{tenant: tenant})
}

// ServeOperator answers a request of the operator: for the tenant in the parameter `tenant`,
// or for all tenants without it.
func (a *API) ServeOperator(w http.ResponseWriter, r *http.Request) {
	s, err := scopeOf(w, r)
	if err != nil {
		a.writeError(w, "form", err)
		return
	}
	s.operator = true
	a.serve(w, r, s)
}

// handler computes the answer of an endpoint.
type handler func(a *API, ctx context.Context, q *query, r *http.Request) (*answer, error)

// endpoint is a route of the API.
type endpoint struct {
	name string // below /api/v1/
	handler
	post      bool // it accepts POST
	evaluates bool // it runs PromQL, so an invalid parameter `timeout` is an error
	local     bool // it reads no samples, so it needs no leader
}

var endpoints = []endpoint{
	{name: "query", handler: (*API).instant, post: true, evaluates: true},
	{name: "query_range", handler: (*API).rangeQuery, post: true, evaluates: true},
	{name: "query_exemplars", handler: (*API).exemplars, post: true},
	{name: "series", handler: (*API).series, post: true},
	{name: "labels", handler: (*API).labelNames, post: true},
	{name: "metadata", handler: (*API).metadata},
	{name: "format_query", handler: (*API).formatQuery, post: true, local: true},
	{name: "parse_query", handler: (*API).parseQuery, post: true, local: true},
	{name: "status/buildinfo", handler: described((*API).buildInfo), local: true},
	{name: "status/config", handler: described((*API).configuration), local: true},
	{name: "status/flags", handler: described((*API).flags), local: true},
	{name: "status/runtimeinfo", handler: described((*API).runtimeInfo), local: true},
	{name: "rules", handler: emptyList("groups"), local: true},
	{name: "alerts", handler: emptyList("alerts"), local: true},
}

// endpointOf finds the endpoint of a path. ok is false if there is none.
func endpointOf(path string) (e endpoint, ok bool) {
	path, ok = strings.CutPrefix(path, "/api/v1/")
	if !ok {
		return endpoint{}, false
	}
	if i := slices.IndexFunc(endpoints, func(e endpoint) bool { return e.name == path }); i >= 0 {
		return endpoints[i], true
	}
	name, ok := strings.CutPrefix(path, "label/")
	if !ok {
		return endpoint{}, false
	}
	name, ok = strings.CutSuffix(name, "/values")
	if !ok || strings.Contains(name, "/") {
		return endpoint{}, false
	}
	return endpoint{name: "label_values", handler: labelValues(name)}, true
}
