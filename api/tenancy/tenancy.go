package tenancy

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Config configures the authentication of tenants.
type Config struct {
	// TenantHeader is the trusted header. Default THANOS-TENANT, which counts without it, too,
	// and then X-Scope-OrgID.
	TenantHeader string
	// OnRefusal, if set, is called for each refused write with the status and the message. tenant is set if
	// the sender may write for it, but it is suspended.
	OnRefusal func(tenant string, code int, why string)
	// ReadPoint returns when the state has every change that was acknowledged before, as
	// cluster.Node.Barrier does. Nil: the state is always current.
	ReadPoint func(ctx context.Context) (uint64, error)
	// Timing stretches the wait for ReadPoint in simulations.
	Timing timing.Timing
	// MissesRevocations is why the state may have credentials that were revoked; "" or nil: it
	// has none. They may not read then.
	MissesRevocations func() string
	// Now is the time by which tokens expire. Senders drop the samples that get 401. Default time.Now.
	Now func() time.Time
	Reg prometheus.Registerer
}

// Authenticator authenticates the tenant of each request by the committed state.
type Authenticator struct {
	now       func() time.Time
	state     func() *state.State
	header    string
	onRefusal func(tenant string, code int, why string)
	misses    func() string // revocations
	refusals  *prometheus.CounterVec
	confirmer confirmer
}

// New returns a Tenancy that reads state() once per request, and again before it refuses a
// request for good.
func New(state func() *state.State, cfg Config) *Authenticator {
	if cfg.MissesRevocations == nil {
		cfg.MissesRevocations = func() string { return "" }
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return &Authenticator{
		misses: cfg.MissesRevocations, now: cfg.Now,
		state: state, header: cfg.TenantHeader, onRefusal: cfg.OnRefusal, confirmer: confirmer{readPoint: cfg.ReadPoint, timing: cfg.Timing},
		refusals: promauto.With(cfg.Reg).NewCounterVec(prometheus.CounterOpts{
			Name: "muster_tenancy_refused_total",
			Help: "Requests on the write door refused for their credentials or their tenant.",
		}, []string{"kind", "code"}),
	}
}

// Handler serves a request of an authenticated tenant.
type Handler func(w http.ResponseWriter, r *http.Request, tenant string)

// Write authenticates requests that store samples, and refuses suspended tenants. If
// auto_create_tenants is on, next may get a tenant that does not exist yet. Errors are plain
// text.
func (t *Authenticator) Write(next func(w http.ResponseWriter, r *http.Request, tenant string)) http.Handler {
	return t.guard("write", true, writeText, next)
}

// Query authenticates requests that read. Suspended tenants may read, and unknown ones have no
// data. Errors have the form of Prometheus' query API.
func (t *Authenticator) Query(next func(w http.ResponseWriter, r *http.Request, tenant string)) http.Handler {
	return t.guard("query", false, writeJSON, next)
}

// WriteOTLP is Write for OTLP. Errors have the form that the protocol wants, or collectors would
// not log them.
func (t *Authenticator) WriteOTLP(next func(w http.ResponseWriter, r *http.Request, tenant string)) http.Handler {
	return t.guard("write", true, writeStatus, next)
}

func (t *Authenticator) guard(kind string, write bool, tell func(http.ResponseWriter, *http.Request, *refusal), next Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, no := t.resolve(r, write)
		if no != nil {
			t.refusals.WithLabelValues(kind, strconv.Itoa(no.code)).Inc()
			if write && t.onRefusal != nil {
				t.onRefusal(no.tenant, no.code, no.message)
			}
			tell(w, r, no)
			return
		}
		if who.authenticated {
			r = r.WithContext(context.WithValue(r.Context(), authenticatedKey{}, true))
		}
		next(w, r, who.tenant)
	})
}

// identity is the tenant of a request.
type identity struct {
	tenant string
	// authenticated reports that a credential proves the tenant, not just a header.
	authenticated bool
}

type authenticatedKey struct{}

// Authenticated reports whether a credential proves the tenant of the request. It may then write for
// no other tenant.
func Authenticated(ctx context.Context) bool { return ctx.Value(authenticatedKey{}) != nil }

// resolve finds the tenant of a request, or why it is refused. A request that this node's
// state accepts is accepted, however old the state is, unless somebody would read by a credential
// whose revocation the cluster has forgotten. Before the state refuses one, it is made current.
func (t *Authenticator) resolve(r *http.Request, write bool) (identity, *refusal) {
	who, no := t.authenticate(r, write)
	if no == nil && who.authenticated && !write {
		if why := t.misses(); why != "" {
			return who, refuse(http.StatusServiceUnavailable, "this node may not know that this credential was revoked: %s", why)
		}
	}
	if no == nil || no.final || no.code == http.StatusServiceUnavailable {
		return who, no
	}
	if err := t.Confirm(r.Context()); err != nil {
		return who, refuse(http.StatusServiceUnavailable, "%s, but %v", no.message, err)
	}
	return t.authenticate(r, write)
}

// authenticate is resolve by the state that this node has.
func (t *Authenticator) authenticate(r *http.Request, write bool) (identity, *refusal) {
	st := t.state()
	if st == nil || st.Cluster() == nil {
		return identity{}, refuse(http.StatusServiceUnavailable, "this node belongs to no cluster yet")
	}
	if no := cmp.Or(checkAgreement(r, thanosHeader, cortexHeader), checkAgreement(r, t.header)); no != nil {
		return identity{}, no
	}
	who, no := t.identify(st, r)
	if no != nil && no.code == http.StatusUnauthorized && write && st.TenantCount() == 0 {
		return who, refuse(http.StatusServiceUnavailable, "there is no tenant yet, so send again later: `muster tenant create ID` creates one. Until then: %s", no.message)
	}
	if no != nil {
		return who, no
	}
	if !state.ValidTenantID(who.tenant) {
		return who, invalidTenantID(who.tenant).finalUnless(who.authenticated)
	}
	return who, admit(st, who.tenant, write)
}

// TenantOf returns the tenant that a request may write for, by the state that this node has; "": none.
func (t *Authenticator) TenantOf(r *http.Request) string {
	if who, no := t.authenticate(r, true); no == nil {
		return who.tenant
	}
	return ""
}

// identify finds the tenant by the setting tenant_auth. A tenant's token counts under each of
// them.
func (t *Authenticator) identify(st *state.State, r *http.Request) (who identity, no *refusal) {
	settings, now := st.Settings(), t.now()
	switch auth := settings.GetTenantAuth(); auth {
	case clusterpb.TenantAuth_AUTH_TOKEN:
		who.authenticated = true
		who.tenant, no = t.byToken(st, r, now)
	case clusterpb.TenantAuth_AUTH_HEADER:
		if who.authenticated = hasTenantToken(r); who.authenticated {
			who.tenant, no = t.byToken(st, r, now)
		} else {
			who.tenant = cmp.Or(t.tenantHeader(r), settings.GetDefaultTenant())
		}
	case clusterpb.TenantAuth_AUTH_CERTIFICATE:
		who.authenticated = true
		if !hasTenantToken(r) {
			who.tenant, no = t.byCertificate(r, settings.GetTenantCertificateField())
		} else if who.tenant, no = t.byToken(st, r, now); no == nil {
			no = checkCertificate(r, settings.GetTenantCertificateField(), who.tenant)
		}
	default:
		no = refuse(http.StatusServiceUnavailable, "tenant_auth %s is not known to this version", auth)
	}
	return who, no
}

// Admit returns an error if the state refuses writes of a tenant that a request names without
// a credential.
func Admit(st *state.State, id string) error {
	if !state.ValidTenantID(id) {
		return invalidTenantID(id)
	}
	if no := admit(st, id, true); no != nil {
		return no
	}
	return nil
}

func invalidTenantID(id string) *refusal {
	return refuse(http.StatusBadRequest, "tenant %s: want letters, digits and ._:@=+-, at most 128, beginning with a letter or a digit", state.Quote(id))
}

// admit checks whether the state accepts requests of the tenant.
func admit(st *state.State, id string, write bool) *refusal {
	known := st.Tenant(id)
	switch {
	case known != nil && write && known.GetState() == clusterpb.TenantState_TENANT_SUSPENDED:
		r := refuse(http.StatusForbidden, "tenant %s is suspended: its data can be queried, nothing is written", id)
		r.tenant = id
		return r
	case known != nil:
		return nil
	case st.Tombstone(id) != nil:
		return refuse(http.StatusForbidden, "tenant %s was deleted", id)
	case write && !st.Settings().GetAutoCreateTenants():
		return refuse(http.StatusForbidden, "tenant %s does not exist, and tenants are not created by their first write here", id)
	default:
		return nil
	}
}
