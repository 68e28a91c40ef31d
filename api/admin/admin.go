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

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Node is what the admin API needs of a cluster.Node.
type Node interface {
	State() *state.State
	// Barrier returns when State has every change that was acknowledged before the call.
	Barrier(ctx context.Context) (uint64, error)
	Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)
	Health() []*clusterpb.Health
	// Time is the cluster time.
	Time() time.Time
	// LastHeard is when a member was last heard by this node or by a leader; zero: never.
	LastHeard(name string) time.Time
	// Servers compares Raft's servers with the members.
	Servers() cluster.Servers
	Leader() (string, bool)
	Init(ctx context.Context, r entry.InitRequest) (*entry.InitResult, error)
	Join(ctx context.Context, r entry.JoinRequest) error
	// Promise names the node that is to create this node's cluster; nil: none. SetPromise ends
	// or replaces a promise.
	Promise() *entry.Promise
	SetPromise(old, next *entry.Promise) error
	// CheckInit and CheckJoin are the dry runs of Init and Join.
	CheckInit(r entry.InitRequest) (*entry.InitResult, error)
	CheckJoin(ctx context.Context, r entry.JoinRequest) error
	// Rehearse returns what Propose would answer, and changes nothing.
	Rehearse(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)
	// TenantSize returns how much data the cluster has of a tenant.
	TenantSize(ctx context.Context, id string) cluster.TenantSize
	// HandLeadership makes another voter the leader and returns its name.
	HandLeadership(ctx context.Context, to string, dry bool) (string, error)
	WriteSnapshot(ctx context.Context, w io.Writer, local bool) (state.ArchiveHeader, error)
	// Credentials are this node's certificate and the CAs it trusts; nil without a cluster.
	Credentials() *pki.Credentials
	RenewCertificate(ctx context.Context) error
	IssueCertificate(ctx context.Context, r state.CertificateRequest) (*state.SignedCertificate, error)
	// MembersWithoutNewCA returns the members that have no certificate of the newest CA yet.
	MembersWithoutNewCA() []string
	Restore(ctx context.Context, r cluster.RestoreRequest) (*cluster.RestoreResult, error)
	RecoveryPlan(ctx context.Context) (*entry.RecoveryPlan, error)
	Recover(ctx context.Context, r entry.RecoverRequest) (*entry.RecoverResult, error)
}

// Config configures the admin API of a node.
type Config struct {
	// Name is this node's name.
	Name string
	// Version is that of this binary.
	Version string
	// ReadTimeout bounds the wait for a linearizable read. Default 5s.
	ReadTimeout time.Duration
	// ChangeTimeout bounds a change, including the wait for a leader. Default 20s.
	ChangeTimeout time.Duration
	// JoinTimeout bounds how long a join waits until the node is active. Default 5m.
	JoinTimeout time.Duration
	// Waiting says what a node without a cluster waits for; "" if it does not enter one by
	// itself. Default "".
	Waiting func() string
	// Reports answer the routes about what the members measure, by pattern.
	Reports map[string]Report
	// Expiring measures the blocks of a tenant that end before a time; "" stands for the tenants
	// with the default retention. Nil: nothing is measured.
	Expiring func(ctx context.Context, tenant string, beforeMs int64) Expiring
	Log      *slog.Logger
}

// api is what all routes share: reading, changing and answering.
type api struct {
	node Node
	cfg  Config
	log  *slog.Logger
	mux  *http.ServeMux
	// key is random for each process. It makes the secrets of repeated requests equal.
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
	a := &api{
		node: node, cfg: cfg, log: cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)), mux: http.NewServeMux(),
		key: make([]byte, 32),
	}
	_, _ = rand.Read(a.key) // never fails
	for pattern, h := range a.routes() {
		a.mux.Handle(pattern, h)
	}
	return a
}

// ServeHTTP answers in JSON even if there is no such route.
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
	r.Body = http.MaxBytesReader(w, r.Body, bodyLimit(pattern, r))
	a.mux.ServeHTTP(w, r)
}

// action makes the handler of a request that does more than change the control state.
// do returns the body of the answer.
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

// noRoute answers 405 if the path has other methods, and 404 if there is no such path.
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
	a.fail(w, r, p)
}
