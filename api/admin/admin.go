package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/api/tokenuse"
	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Node is the subset of cluster.Node that the admin API uses.
type Node interface {
	State() *state.State
	// Barrier blocks until State reflects every change that was acknowledged before the call.
	Barrier(ctx context.Context) (uint64, error)
	Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)
	Health() []*clusterpb.Health
	// Time returns the cluster time.
	Time() time.Time
	// LastHeard returns the time of a member's last contact with this node or with a leader, or the
	// zero time if there was none.
	LastHeard(name string) time.Time
	// Servers compares the Raft configuration with the cluster's member list.
	Servers() cluster.Servers
	Leader() (string, bool)
	// WhyNoLeader explains from local knowledge why Leader returns false.
	WhyNoLeader() error
	Init(ctx context.Context, r entry.InitRequest) (*entry.InitResult, error)
	Join(ctx context.Context, r entry.JoinRequest) error
	// Promise returns the node that this node has agreed will create the cluster, or nil if there
	// is no such agreement. SetPromise clears or replaces the agreement.
	Promise() *entry.Promise
	SetPromise(old, next *entry.Promise) error
	// CheckInit and CheckJoin are the dry runs of Init and Join.
	CheckInit(r entry.InitRequest) (*entry.InitResult, error)
	CheckJoin(ctx context.Context, r entry.JoinRequest) error
	// Rehearse is a dry run of Propose: it returns the same response without changing the state.
	Rehearse(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)
	// TenantSize returns how much data the cluster stores for a tenant.
	TenantSize(ctx context.Context, id string) cluster.TenantSize
	// HandLeadership transfers leadership to another voter and returns that voter's name.
	HandLeadership(ctx context.Context, to string, dry bool) (string, error)
	WriteSnapshot(ctx context.Context, w io.Writer, local bool) (state.ArchiveHeader, error)
	// Credentials returns this node's certificate and trusted CAs, or nil if the node is not in a
	// cluster.
	Credentials() *pki.Credentials
	RenewCertificate(ctx context.Context) error
	IssueCertificate(ctx context.Context, r state.CertificateRequest) (*state.SignedCertificate, error)
	// MembersWithoutNewCA returns the members that do not yet have a certificate from the newest
	// CA.
	MembersWithoutNewCA() []string
	Restore(ctx context.Context, r cluster.RestoreRequest) (*cluster.RestoreResult, error)
	RecoveryPlan(ctx context.Context) (*entry.RecoveryPlan, error)
	Recover(ctx context.Context, r entry.RecoverRequest) (*entry.RecoverResult, error)
}

// Config configures the admin API of a node.
type Config struct {
	// Name is this node's name.
	Name string
	// MaxRequestBytes is this node's limit on the compressed size of a write, or 0 if unknown.
	MaxRequestBytes int64
	// Version is the release version of this binary.
	Version string
	// ReadTimeout bounds the wait for a linearizable read. Default 5s.
	ReadTimeout time.Duration
	// ChangeTimeout bounds a change, including the wait for a leader. Default 20s.
	ChangeTimeout time.Duration
	// JoinTimeout limits how long a join waits for the node to become active. Default 5m.
	JoinTimeout time.Duration
	// Waiting describes what a node is waiting for before it joins or creates a cluster
	// automatically. It returns "" if the node does neither, which is the default.
	Waiting func() string
	// Reports maps HTTP route patterns to the handlers of endpoints that aggregate measurements
	// from all members.
	Reports map[string]Report
	// Bucket does the same for imports and erasures.
	Bucket map[string]Handler
	// Expiring counts a tenant's blocks that end before beforeMs, to preview a retention change.
	// The tenant "" selects all tenants with the default retention. If Expiring is nil, nothing is
	// counted.
	Expiring func(ctx context.Context, tenant string, beforeMs int64) Expiring
	// ExpiringInBucket counts the blocks in the bucket that end at or before each tenant's limit, in
	// Unix milliseconds. It returns nil if no member has counted the bucket. It may be nil.
	ExpiringInBucket func(ctx context.Context, limits map[string]int64) *BucketBlocks
	// TenantSeries returns the active series of the given tenants, and the members that did not
	// respond. It may be nil.
	TenantSeries func(ctx context.Context, ids []string) (series map[string]int64, missing []string)
	// CountSeries counts the series for the dry run of a deletion. If it is nil, nothing is counted.
	CountSeries SeriesCounter
	// Relabel finds the series that a change of relabel merges. If it is nil, there is no such warning.
	Relabel Relabeler
	// RetentionSizes measures a tenant's recent samples for each entry of a list, and returns the members that did not
	// respond. It may be nil.
	RetentionSizes func(ctx context.Context, tenant string, list *clusterpb.SeriesRetention) (sizes []EntrySizes, missing []string)
	// GuessesNames reports whether a tenant's blocks that overlap [mint, maxt] may not record their written
	// label names. Nil means false.
	GuessesNames func(tenant string, mint, maxt int64) bool
	// FullMetrics returns warnings for a tenant's metrics that have more series than a value of series_per_metric allows. It may be nil.
	FullMetrics func(ctx context.Context, tenant string, perMetric *clusterpb.SeriesPerMetric) []string
	// LoweredLimits returns warnings for the limits that next lowers below the usage of a tenant, or of any tenant for "". It may be nil.
	LoweredLimits func(ctx context.Context, st, next *state.State, tenant string) []string
	// SenderWarnings describes the effect of a change from st to next on the current senders. It may be nil.
	SenderWarnings func(ctx context.Context, st, next *state.State) []string
	// CAWarnings names the tenants whose senders depend on the cluster's CA. It may be nil.
	CAWarnings func(context.Context, *state.State) []string
	// StoppedTenants returns the last write of each tenant whose senders have stopped. It may be nil.
	StoppedTenants func() map[string]time.Time
	// TokenUses has the last uses of tenant tokens. By default, no use is known.
	TokenUses *tokenuse.Tracker
	// RuleGroups returns the state of a tenant's rule groups, or of all groups for "". It may be nil.
	RuleGroups func(ctx context.Context, tenant string) []rules.GroupSummary
	// DoubledMetrics returns the files' recorded metrics that a sender also writes. It may be nil.
	DoubledMetrics func(ctx context.Context, tenant string, files []*clusterpb.RuleFile) []string
	Log            *slog.Logger
}

// api holds the dependencies and helpers that all route handlers share.
type api struct {
	node Node
	cfg  Config
	log  *slog.Logger
	mux  *http.ServeMux
	// key is a random per-process HMAC key. It lets a retried request to create a token
	// derive the same token secret.
	key   []byte
	plans sharedPlans
}

// New returns the handler of the admin API, with routes under /api/v1. It does not
// authenticate: put Authorize in front of it.
func New(node Node, cfg Config) http.Handler {
	cfg.ReadTimeout = cmp.Or(cfg.ReadTimeout, 5*time.Second)
	cfg.ChangeTimeout = cmp.Or(cfg.ChangeTimeout, 20*time.Second)
	cfg.JoinTimeout = cmp.Or(cfg.JoinTimeout, 5*time.Minute)
	if cfg.Waiting == nil {
		cfg.Waiting = func() string { return "" }
	}
	if cfg.TokenUses == nil {
		cfg.TokenUses = tokenuse.New(tokenuse.Config{})
	}
	a := &api{
		node: node, cfg: cfg, log: cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)), mux: http.NewServeMux(),
		key: make([]byte, 32),
	}
	_, _ = rand.Read(a.key) // crypto/rand.Read never fails
	for pattern, h := range a.routes() {
		a.mux.Handle(pattern, h)
	}
	return a
}

// ServeHTTP dispatches a request to its route. Unknown routes also get a JSON error.
func (a *api) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, pattern := a.mux.Handler(r)
	if pattern == "" {
		a.noRoute(w, r)
		return
	}
	if err := checkParameters(pattern, r); err != nil {
		a.fail(w, r, err)
		return
	}
	if pattern == ImportBlockRoute {
		r.Body = streamedBody{r.Body, http.NewResponseController(w)}
	} else {
		r.Body = http.MaxBytesReader(w, r.Body, bodyLimit(pattern, r))
	}
	a.mux.ServeHTTP(w, r)
}

// action returns the HTTP handler for an operation that does more than change the control state.
// The do callback performs the operation and returns the response body.
func (a *api) action(do func(w http.ResponseWriter, r *http.Request, dry bool) (any, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body any
		dry, err := isDryRun(r)
		if err == nil {
			body, err = do(w, r, dry)
		}
		if err != nil {
			a.fail(w, r, err)
			return
		}
		send(w, http.StatusOK, body)
	})
}

// noRoute responds with 405 if the path supports other methods, and with 404 if the path is
// unknown.
func (a *api) noRoute(w http.ResponseWriter, r *http.Request) {
	methods := slices.DeleteFunc([]string{"DELETE", "GET", "HEAD", "POST", "PUT"}, func(method string) bool {
		_, pattern := a.mux.Handler(&http.Request{Method: method, URL: r.URL, Host: r.Host})
		return pattern == ""
	})
	if len(methods) > 0 {
		allow := strings.Join(methods, ", ")
		w.Header().Set("Allow", allow)
		a.fail(w, r, &problem{code: http.StatusMethodNotAllowed, Message: fmt.Sprintf("%s does not accept %s: want %s", r.URL.Path, r.Method, allow)})
		return
	}
	p := notFound("this version has no route %s", shorten(r.URL.Path))
	p.Next = "GET /api/v1/openapi.json lists all routes"
	if strings.HasSuffix(r.URL.Path, "/delete_series") {
		p.Next = "delete series at /api/v1/tenants/TENANT/admin/tsdb/delete_series"
	}
	a.fail(w, r, p)
}
