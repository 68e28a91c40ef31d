package tenancy

import (
	"cmp"
	"crypto/subtle"
	"crypto/x509"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// The header names are in canonical form, so that net/http can look them up without allocating.
	thanosHeader = "Thanos-Tenant"
	// cortexHeader is the tenant header of Cortex, Mimir and Loki.
	cortexHeader = "X-Scope-Orgid"
	// consoleHeader marks the requests of the tenants' console.
	consoleHeader = "Muster-Console"
)

// A Thanos Query Frontend sends these values in thanosHeader and cortexHeader if its client names no
// tenant. They are not ignored, because the frontend's cache would then be shared by all tenants.
const (
	thanosDefaultTenant  = "default-tenant"
	cortexDefaultTenant  = "anonymous"
	nameTenantToFrontend = "a client of a Thanos Query Frontend must name its tenant in the header THANOS-TENANT"
)

const howToAuthenticate = "send it as Authorization: Bearer TOKEN, or as the basic auth password"

// byToken returns the tenant that owns the request's token, if the token allows the write or read.
// The token is looked up by its SHA-256 hash and then compared in constant time, so that timing
// reveals nothing about any token.
func (t *Authenticator) byToken(st *state.State, r *http.Request, now time.Time, write bool) (identity, *refusal) {
	text, ok := bearer(r)
	switch {
	case !ok && hasTenantToken(r):
		return identity{}, refuse(http.StatusUnauthorized, "the tenant token must be in one Authorization header: %s", howToAuthenticate).asFinal()
	case !ok:
		return identity{}, refuse(http.StatusUnauthorized, "no tenant token: %s", howToAuthenticate).because(cause.NoToken).finalUnless(t.namesTenant(r))
	}
	hash := pki.Hash(text)
	tenant := st.TenantByToken(hash)
	var known *clusterpb.TenantToken
	for _, token := range tenant.GetTokens() {
		if subtle.ConstantTimeCompare(token.GetHash(), hash) == 1 {
			known = token // keep looping after a match, so that timing does not reveal which token matched
		}
	}
	if known == nil {
		return identity{}, t.unknownToken(st, r, text, hash)
	}
	if state.TokenExpired(known, now.UnixMilli()) {
		refused := refuse(http.StatusUnauthorized, "the tenant token %s expired at %s", known.GetId(), state.TimeText(known.GetExpiresMs()))
		return identity{}, refused.ofEnded(tenant.GetId(), known)
	}
	who := identity{tenant: tenant.GetId(), authenticated: true, token: known}
	if state.CoversOthers(known) {
		grant, refused := newGrant(st, tenant, known, t.tenantHeader(r), write)
		if refused != nil {
			return who, refused
		}
		who.grant = grant
		who.tenant = grant.Primary()
		return who, checkAccess(tenant.GetId(), known, write)
	}
	return who, cmp.Or(t.checkHeaders(r, tenant.GetId()), checkAccess(tenant.GetId(), known, write))
}

// checkAccess refuses a write with a read-only token and a read with a write-only token. The
// refusal is final, because a token's access never changes.
func checkAccess(tenant string, token *clusterpb.TenantToken, write bool) *refusal {
	if state.TokenAllows(token, write) {
		return nil
	}
	needed := "read"
	if write {
		needed = "write"
	}
	r := refuse(http.StatusForbidden, "the tenant token %s is %s-only and cannot %s: `muster tenant token create %s --access %s` creates a token that can",
		token.GetId(), state.AccessText(token.GetAccess()), needed, tenant, needed)
	r.tenant = tenant
	return r.asFinal()
}

// unknownToken returns the refusal for a token that belongs to no tenant, with the most specific
// reason available.
func (t *Authenticator) unknownToken(st *state.State, r *http.Request, text string, hash []byte) *refusal {
	if gone := st.DeletedByToken(hash); gone != nil {
		return refuse(http.StatusForbidden, "tenant %s was deleted", gone.GetTenant())
	}
	token, err := pki.ParseToken(text)
	switch {
	case err == nil && token.ForTenant():
		refused := refuse(http.StatusUnauthorized, "the tenant token is not known: it may have been revoked")
		if removed := t.uses.Find(st, hash); removed != nil {
			return refused.ofEnded(removed.Tenant, removed.Token)
		}
		return refused
	case err == nil:
		return refuse(http.StatusUnauthorized, "the credential is not a tenant token: tenant tokens begin with MUSTERT1, "+
			"and an operator's token works on the operator port (--http.address)").finalUnless(t.namesTenant(r))
	case pki.IsTenantToken(text):
		return refuse(http.StatusUnauthorized, "the tenant token is malformed: %v", err).asFinal()
	default:
		return refuse(http.StatusUnauthorized, "the credential is not a tenant token: tenant tokens begin with MUSTERT1").finalUnless(t.namesTenant(r))
	}
}

// bearer returns the token in the Authorization header. If there are several such headers, it
// returns no token instead of guessing which one applies.
func bearer(r *http.Request) (string, bool) {
	values := r.Header.Values("Authorization")
	if len(values) != 1 {
		return "", false
	}
	if _, password, ok := r.BasicAuth(); ok {
		return password, password != ""
	}
	scheme, token, _ := strings.Cut(values[0], " ")
	token = strings.TrimSpace(token)
	return token, strings.EqualFold(scheme, "Bearer") && token != ""
}

// hasTenantToken reports whether a tenant token appears anywhere in an Authorization header, even
// in an invalid position: without a scheme, as the basic auth user, or alongside another
// credential. A client that sends a token expects it to be used.
func hasTenantToken(r *http.Request) bool {
	for _, v := range r.Header.Values("Authorization") {
		scheme, rest, _ := strings.Cut(v, " ")
		texts := []string{scheme, strings.TrimSpace(rest)}
		one := (&http.Request{Header: http.Header{"Authorization": {v}}})
		if strings.EqualFold(scheme, "Basic") {
			user, password, _ := one.BasicAuth()
			texts = append(texts, user, password)
		}
		if slices.ContainsFunc(texts, pki.IsTenantToken) {
			return true
		}
	}
	return false
}

// namesTenant reports whether the request identifies a tenant in a way that would be valid under a
// different tenant_auth setting. The setting may have changed without this node knowing yet.
func (t *Authenticator) namesTenant(r *http.Request) bool {
	return t.tenantHeader(r) != "" || certificateOf(r) != nil
}

// checkHeaders refuses a request whose tenant header names a different tenant than its credential.
func (t *Authenticator) checkHeaders(r *http.Request, tenant string) *refusal {
	if v := t.tenantHeader(r); v != "" && v != tenant {
		return refuse(http.StatusForbidden, "the tenant header names %s, but the credential belongs to tenant %s%s%s",
			state.Quote(v), state.Quote(tenant), frontendHint(v), federationHint(v)).notCovered(state.Quote(v), state.Quote(tenant))
	}
	return nil
}

// frontendHint returns the advice for a refused tenant header that a Thanos Query Frontend may have added.
func frontendHint(header string) string {
	if header == thanosDefaultTenant {
		return "; " + nameTenantToFrontend
	}
	return ""
}

// federationHint returns the advice for a refused tenant header that names several tenants, as Mimir allows.
func federationHint(header string) string {
	if strings.Contains(header, "|") {
		return "; a query of several tenants needs a token that covers them: `muster tenant token create TENANT --also OTHERS --access read`"
	}
	return ""
}

// tenantHeader returns the tenant named in the request's headers, or "" if there is none. As in
// Thanos, the configured header takes precedence.
func (t *Authenticator) tenantHeader(r *http.Request) string {
	for _, name := range []string{t.header, thanosHeader, cortexHeader} {
		for _, v := range r.Header.Values(name) {
			if v != "" {
				return v
			}
		}
	}
	return ""
}

// checkAgreement refuses a request in which the given headers name different tenants. A proxy may
// set or append one header while forwarding other values that its client chose.
func checkAgreement(r *http.Request, names ...string) *refusal {
	var firstName, first string
	for _, name := range names {
		for _, v := range r.Header.Values(name) {
			if first == "" {
				firstName, first = name, v
			} else if v != "" && v != first {
				next := "send only one"
				if first == thanosDefaultTenant && v == cortexDefaultTenant {
					next = nameTenantToFrontend
				}
				return refuse(http.StatusForbidden, "the tenant headers contradict each other: %s is %s, %s is %s: %s",
					firstName, state.Quote(first), name, state.Quote(v), next).asFinal()
			}
		}
	}
	return nil
}

// certificateOf returns the client certificate that the listener verified, or nil if there is none.
func certificateOf(r *http.Request) *x509.Certificate {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 || len(r.TLS.VerifiedChains[0]) == 0 {
		return nil
	}
	return r.TLS.VerifiedChains[0][0]
}

// byCertificate reads the tenant from the client certificate.
func (t *Authenticator) byCertificate(r *http.Request, field string) (string, *refusal) {
	cert := certificateOf(r)
	if cert == nil {
		return "", refuse(http.StatusUnauthorized, "no verified client certificate").because(cause.NoCertificate).finalUnless(t.namesTenant(r))
	}
	value, ok := subjectOf(cert).field(field)
	if !ok {
		return "", refuse(http.StatusServiceUnavailable, "tenant_certificate_field %s is not supported by this version of muster", state.Quote(field))
	}
	if value == "" {
		return "", refuse(http.StatusUnauthorized, "the client certificate has no %s", field)
	}
	return value, t.checkHeaders(r, value)
}

// checkCertificate refuses a client certificate that names a different tenant than the token.
func checkCertificate(r *http.Request, field, tenant string) *refusal {
	cert := certificateOf(r)
	if cert == nil {
		return nil
	}
	if v, _ := subjectOf(cert).field(field); v != "" && v != tenant {
		return refuse(http.StatusForbidden, "the client certificate names %s, but the token belongs to tenant %s", state.Quote(v), state.Quote(tenant))
	}
	return nil
}
