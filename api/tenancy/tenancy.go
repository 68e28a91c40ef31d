package tenancy

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/tokenuse"
	"github.com/muster-metrics/muster/api/trust"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Config configures the authentication of tenants.
type Config struct {
	// TenantHeader is the trusted header that names the tenant. If it is unset or absent from a
	// request, THANOS-TENANT and then X-Scope-OrgID are used.
	TenantHeader string
	// OnRefusal, if set, is called with the status code and message of each refused write. Its
	// tenant argument is set only if the sender has a credential of the tenant, but the tenant is
	// suspended, or the token is read-only, expired or recently revoked.
	OnRefusal func(tenant string, code int, why string)
	// Trust checks the clients' addresses. If it is nil, all are trusted.
	Trust *trust.Guard
	// OnUntrusted, if set, is called instead of OnRefusal for a write that Trust refuses.
	OnUntrusted func(why string)
	// ServesClusterCA is true if the certificate of the write port is from the cluster's CA.
	ServesClusterCA bool
	// TokenUses records the requests with tokens. It may be nil.
	TokenUses *tokenuse.Tracker
	// ReadPoint blocks until the control state includes every change acknowledged before the call,
	// as cluster.Node.Barrier does. If it is nil, the state is assumed to be current.
	ReadPoint func(ctx context.Context) (uint64, error)
	// Timing scales the timeout of the linearizable read barrier in simulations.
	Timing timing.Timing
	// MissesRevocations returns "" normally, or the reason why the control state may have lost a
	// revocation and still accept a revoked credential. In that case, reads with credentials are
	// refused. The function may be nil.
	MissesRevocations func() string
	// Now returns the time against which token expiry is checked. It must not run ahead, because
	// senders drop samples that get a 401. Default time.Now.
	Now func() time.Time
	Reg prometheus.Registerer
}

// Authenticator authenticates the tenant of each request against the committed control state.
type Authenticator struct {
	// Writers records the credentials of recent writes.
	Writers WriterLog

	now               func() time.Time
	state             func() *state.State
	header            string
	onRefusal         func(tenant string, code int, why string)
	trust             *trust.Guard
	onUntrusted       func(why string)
	servesClusterCA   bool
	missesRevocations func() string // returns why the control state may have lost a credential's revocation, or ""
	uses              *tokenuse.Tracker
	refusals          *prometheus.CounterVec
	confirmer         confirmer
}

// New returns an Authenticator. The state callback is called once per request, and again before a
// request is permanently refused.
func New(state func() *state.State, cfg Config) *Authenticator {
	if cfg.MissesRevocations == nil {
		cfg.MissesRevocations = func() string { return "" }
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.TokenUses == nil {
		cfg.TokenUses = tokenuse.New(tokenuse.Config{})
	}
	return &Authenticator{
		missesRevocations: cfg.MissesRevocations, now: cfg.Now, uses: cfg.TokenUses,
		trust: cfg.Trust, onUntrusted: cfg.OnUntrusted, servesClusterCA: cfg.ServesClusterCA,
		state: state, header: cfg.TenantHeader, onRefusal: cfg.OnRefusal, confirmer: confirmer{readPoint: cfg.ReadPoint, timing: cfg.Timing},
		refusals: promauto.With(cfg.Reg).NewCounterVec(prometheus.CounterOpts{
			Name: "muster_tenancy_refused_total",
			Help: "Requests to the write port that were refused because of their credentials or tenant.",
		}, []string{"kind", "code"}),
	}
}

// Handler serves a request from an authenticated tenant.
type Handler func(w http.ResponseWriter, r *http.Request, tenant string)

// Write authenticates requests that store samples, and refuses suspended tenants and read-only
// tokens. If auto_create_tenants is on, the wrapped handler may receive a tenant that does not exist
// yet. Errors are plain text.
func (t *Authenticator) Write(next func(w http.ResponseWriter, r *http.Request, tenant string)) http.Handler {
	return t.guard(route{kind: "write", writes: true, writeRefusal: writeText}, next)
}

// Query authenticates read requests, and refuses write-only tokens and tokens that are bound to labels. Suspended
// tenants may read, and unknown tenants have no data. Errors use the format of the Prometheus query API.
func (t *Authenticator) Query(next func(w http.ResponseWriter, r *http.Request, tenant string)) http.Handler {
	return t.guard(route{kind: "query", writeRefusal: writeJSON}, next)
}

// FilteredQuery is like Query, for handlers that apply RequestFilter and change nothing even with POST. It admits bound
// tokens, and the requests of foreign web pages, from which browsers hide the response unless CORS allows it.
func (t *Authenticator) FilteredQuery(next func(w http.ResponseWriter, r *http.Request, tenant string)) http.Handler {
	return t.guard(route{kind: "query", readOnly: true, filters: true, writeRefusal: writeJSON}, next)
}

// WriteOTLP is like Write, but returns errors in the format that OTLP specifies, because collectors
// would not log them otherwise.
func (t *Authenticator) WriteOTLP(next func(w http.ResponseWriter, r *http.Request, tenant string)) http.Handler {
	return t.guard(route{kind: "write", writes: true, writeRefusal: writeStatus}, next)
}

// route describes a group of routes of the write port.
type route struct {
	kind             string // the label of the metrics
	writes, readOnly bool
	filters          bool // whether the handler applies the filter of a bound token
	writeRefusal     func(http.ResponseWriter, *http.Request, *refusal)
}

func (t *Authenticator) guard(route route, next Handler) http.Handler {
	write := route.writes
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, refused := t.authorize(r, route)
		if refused == nil && !write && !route.filters && state.IsBound(who.token) {
			refused = refuse(http.StatusForbidden, "the tenant token %s is bound to labels, and this route covers the whole tenant: use a token without --match and --label", who.token.GetId())
		}
		if refused != nil {
			t.refusals.WithLabelValues(route.kind, strconv.Itoa(refused.code)).Inc()
			t.noteRefusal(refused, write)
			route.writeRefusal(w, r, refused)
			return
		}
		if who.token != nil {
			t.uses.Note(who.token, write, false)
		}
		if who.authenticated {
			r = r.WithContext(context.WithValue(r.Context(), authenticatedKey{}, who))
		}
		if write && r.Method == http.MethodPost {
			t.Writers.Note(t.writerOf(r, who))
		}
		if r.URL != nil && r.URL.RawQuery != "" {
			for _, warning := range ParameterWarnings(r.URL.Query(), who.tenant) {
				w.Header().Add(WarningHeader, warning)
			}
		}
		next(w, r, who.tenant)
	})
}

// noteRefusal records a refusal for operators, who also learn the name of an expired or revoked token.
func (t *Authenticator) noteRefusal(refused *refusal, write bool) {
	why := refused.message
	if refused.ended != nil {
		t.uses.Note(refused.ended, write, true)
		why = "the tenant token " + state.TokenText(refused.ended) + " " + state.TokenEndText(refused.ended, t.now().UnixMilli())
	}
	switch {
	case !write:
	case refused.cause == cause.Untrusted && t.onUntrusted != nil:
		t.onUntrusted(why)
	case t.onRefusal != nil:
		t.onRefusal(refused.tenant, refused.code, why)
	}
}

// identity is the tenant of a request.
type identity struct {
	tenant string
	// authenticated is true if a credential, and not just a header, identified the
	// tenant.
	authenticated bool
	token         *clusterpb.TenantToken // nil unless the credential is a token
	grant         *Grant                 // nil unless the token covers several tenants
}

// owner returns the tenant that the credential belongs to.
func (i identity) owner() string {
	if i.grant != nil {
		return i.grant.Owner.GetId()
	}
	return i.tenant
}

// authenticatedKey is the context key for the identity of a request with a credential.
type authenticatedKey struct{}

func identityOf(ctx context.Context) identity {
	who, _ := ctx.Value(authenticatedKey{}).(identity)
	return who
}

// Token returns the token that identified the request's tenant, or nil if a header or a certificate did.
func Token(ctx context.Context) *clusterpb.TenantToken { return identityOf(ctx).token }

// Authenticated reports whether a credential identified the request's tenant. Such a request may
// write to other tenants only with a Grant.
func Authenticated(ctx context.Context) bool { return ctx.Value(authenticatedKey{}) != nil }

// resolve returns the tenant of a request, or the reason for refusing it. A request that this
// node's control state accepts is accepted however stale that state is, except for reads with a
// credential whose revocation the cluster may have lost. Before refusing a request, resolve brings
// the state up to date and checks again.
func (t *Authenticator) resolve(r *http.Request, write bool) (identity, *refusal) {
	who, refused := t.authenticate(r, write)
	if refused == nil && who.authenticated && !write {
		if why := t.missesRevocations(); why != "" {
			return who, refuse(http.StatusServiceUnavailable, "this node cannot verify that the credential has not been revoked: %s", why)
		}
	}
	if refused == nil || refused.final || refused.code == http.StatusServiceUnavailable {
		return who, refused
	}
	if err := t.Confirm(r.Context()); err != nil {
		return who, refuse(http.StatusServiceUnavailable, "%s, but %v", refused.message, err)
	}
	return t.authenticate(r, write)
}

// authenticate checks a request against this node's control state, without confirming that the
// state is current.
func (t *Authenticator) authenticate(r *http.Request, write bool) (identity, *refusal) {
	st := t.state()
	if st == nil || st.Cluster() == nil {
		return identity{}, refuseWithoutCluster()
	}
	if refused := cmp.Or(checkAgreement(r, thanosHeader, cortexHeader), checkAgreement(r, t.header)); refused != nil {
		return identity{}, refused
	}
	who, refused := t.identify(st, r, write)
	if refused != nil && refused.code == http.StatusUnauthorized && write && st.TenantCount() == 0 {
		return who, refuse(http.StatusServiceUnavailable, "there is no tenant yet, so send again later: `muster tenant create ID` creates one. Until then: %s", refused.message)
	}
	if refused != nil {
		return who, refused
	}
	if !state.ValidTenantID(who.tenant) {
		return who, invalidTenantID(who.tenant).finalUnless(who.authenticated)
	}
	return who, admit(st, who.tenant, write)
}

// TenantOf returns the tenant that a request may write to according to this node's control state,
// or "" if there is none.
func (t *Authenticator) TenantOf(r *http.Request) string {
	who, refused := t.authenticate(r, true)
	client := trust.ClientOf(r)
	client.Credential = who.authenticated
	if refused != nil || !t.trust.Allows(client) {
		return ""
	}
	return who.tenant
}

// identify determines the tenant according to the tenant_auth setting. A tenant token is accepted
// in every mode.
func (t *Authenticator) identify(st *state.State, r *http.Request, write bool) (who identity, refused *refusal) {
	settings, now := st.Settings(), t.now()
	switch auth := settings.GetTenantAuth(); auth {
	case clusterpb.TenantAuth_AUTH_TOKEN:
		who, refused = t.byToken(st, r, now, write)
	case clusterpb.TenantAuth_AUTH_HEADER:
		if hasTenantToken(r) {
			who, refused = t.byToken(st, r, now, write)
		} else {
			who.tenant = cmp.Or(t.tenantHeader(r), settings.GetDefaultTenant())
		}
	case clusterpb.TenantAuth_AUTH_CERTIFICATE:
		who.authenticated = true
		if !hasTenantToken(r) {
			who.tenant, refused = t.byCertificate(r, settings.GetTenantCertificateField())
		} else if who, refused = t.byToken(st, r, now, write); refused == nil {
			refused = checkCertificate(r, settings.GetTenantCertificateField(), who.owner())
		}
	default:
		refused = refuse(http.StatusServiceUnavailable, "tenant_auth %s is not supported by this version of muster", auth)
	}
	return who, refused
}

// Admit returns an error if the control state refuses writes to a tenant that a request names
// without a credential.
func Admit(st *state.State, id string) error {
	if !state.ValidTenantID(id) {
		return invalidTenantID(id)
	}
	if refused := admit(st, id, true); refused != nil {
		return refused
	}
	return nil
}

func refuseWithoutCluster() *refusal {
	return refuse(http.StatusServiceUnavailable, "this node belongs to no cluster yet")
}

func invalidTenantID(id string) *refusal {
	return refuse(http.StatusBadRequest, "tenant %s: want letters, digits and ._:@=+-, at most 128, beginning with a letter or a digit%s", state.Quote(id), federationHint(id))
}

// admit checks whether the control state allows reads or writes for the tenant.
func admit(st *state.State, id string, write bool) *refusal {
	known := st.Tenant(id)
	switch {
	case known != nil && write && known.GetState() == clusterpb.TenantState_TENANT_SUSPENDED:
		r := refuse(http.StatusForbidden, "tenant %s is suspended: its data can be queried, but writes are refused", id)
		r.tenant = id
		return r
	case known != nil:
		return nil
	case st.Tombstone(id) != nil:
		return refuse(http.StatusForbidden, "tenant %s was deleted", id)
	case write && !st.Settings().GetAutoCreateTenants():
		return refuse(http.StatusForbidden, "tenant %s does not exist, and auto_create_tenants is off", id)
	default:
		return nil
	}
}
