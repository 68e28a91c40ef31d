package tenancy

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// testState is a committed state with the tenants alice and bob (two tokens),
// sam (suspended) and gone (deleted).
type testState struct {
	*statetest.Cluster
	tokens map[string]string
}

func newTestState(t *testing.T, change func(*clusterpb.Settings)) *testState {
	t.Helper()
	settings := state.DefaultSettings()
	change(settings)
	now := func() time.Time { return time.UnixMilli(1_800_000_000_000) }
	w := &testState{statetest.New(t, now, settings), map[string]string{}}
	for _, id := range []string{"alice", "bob", "sam", "gone"} {
		w.put(t, id, clusterpb.TenantState_TENANT_ACTIVE)
		w.token(t, id, id)
	}
	w.token(t, "bob", "bob2")
	w.token(t, "bob", "old", 1_700_000_000_000)
	w.put(t, "sam", clusterpb.TenantState_TENANT_SUSPENDED)
	w.Apply(&clusterpb.DeleteTenant{Id: "gone"})
	return w
}

func (w *testState) put(t *testing.T, id string, state clusterpb.TenantState) {
	t.Helper()
	w.Apply(&clusterpb.PutTenant{Id: id, State: state})
}

// token creates a tenant token, with an optional expiry time.
func (w *testState) token(t *testing.T, tenant, as string, expires ...int64) {
	t.Helper()
	token, err := pki.TokenFrom(pki.Fingerprint{}, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	w.tokens[as] = token.Text()
	made := &clusterpb.TenantToken{Id: token.ID, Hash: token.Hash()}
	for _, end := range expires {
		made.ExpiresMs = end
	}
	w.ApplyAt(1_600_000_000_000, &clusterpb.CreateTenantToken{
		Tenant: tenant, Token: made,
	})
}

// unknownToken returns a well-formed token that belongs to no tenant.
func unknownToken(t *testing.T) string {
	t.Helper()
	token, err := pki.TokenFrom(pki.Fingerprint{}, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return token.Text()
}

// header builds request headers from alternating names and values.
func header(pairs ...string) http.Header {
	h := http.Header{}
	for i := 0; i < len(pairs); i += 2 {
		h.Add(pairs[i], pairs[i+1])
	}
	return h
}

func basic(user, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

func verified(subject pkix.Name) *tls.ConnectionState {
	cert := &x509.Certificate{Subject: subject}
	return &tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}, VerifiedChains: [][]*x509.Certificate{{cert}}}
}

type testRequest struct {
	name   string
	header http.Header
	tls    *tls.ConnectionState
	// Expected status codes for a write and a query, and the expected tenant on success.
	write, query int
	tenant       string
}

func (w *testState) run(t *testing.T, stories []testRequest) {
	t.Helper()
	reg := prometheus.NewRegistry()
	ten := New(func() *state.State { return w.State() }, Config{Reg: reg})
	for _, s := range stories {
		t.Run(s.name, func(t *testing.T) {
			ask(t, ten.Write, s, s.write, "text/plain; charset=utf-8")
			ask(t, ten.Query, s, s.query, "application/json")
		})
	}
	if n := testutil.CollectAndCount(ten.refusals); n == 0 {
		t.Error("no refusal was counted")
	}
}

func ask(t *testing.T, door func(func(http.ResponseWriter, *http.Request, string)) http.Handler, s testRequest, want int, contentType string) {
	t.Helper()
	got, called := "", false
	h := door(func(_ http.ResponseWriter, _ *http.Request, tenant string) { got, called = tenant, true })
	r := httptest.NewRequest(http.MethodPost, "/", nil)
	r.Header, r.TLS = s.header, s.tls
	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, r)
	if rec.Code != want || called != (want == http.StatusOK) {
		t.Fatalf("status %d (%s), passed on: %v; want %d", rec.Code, strings.TrimSpace(rec.Body.String()), called, want)
	}
	if want == http.StatusOK {
		if got != s.tenant {
			t.Errorf("tenant %q, want %q", got, s.tenant)
		}
		return
	}
	if ct := rec.Header().Get("Content-Type"); ct != contentType {
		t.Errorf("content type %s", ct)
	}
	if contentType == "application/json" {
		var body struct{ Status, ErrorType, Error string }
		if err := json.Unmarshal(rec.Body.Bytes(), &body); err != nil || body.Status != "error" || body.ErrorType == "" || body.Error == "" {
			t.Errorf("body %s: %v", rec.Body, err)
		}
	}
	if has := len(rec.Header().Values("WWW-Authenticate")) > 0; has != (want == http.StatusUnauthorized) {
		t.Errorf("WWW-Authenticate: %v with %d", rec.Header().Values("WWW-Authenticate"), want)
	}
	if has := rec.Header().Get("Retry-After") != ""; has != (want == http.StatusServiceUnavailable) {
		t.Errorf("Retry-After %v with %d", has, want)
	}
	for _, v := range s.header.Values("Authorization") {
		if _, secret, ok := strings.Cut(v, " "); ok && secret != "" && strings.Contains(rec.Body.String(), secret) {
			t.Error("the answer shows the credential")
		}
	}
}

func TestToken(t *testing.T) {
	w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth = clusterpb.TenantAuth_AUTH_TOKEN })
	alice, bob2, sam, gone, old := w.tokens["alice"], w.tokens["bob2"], w.tokens["sam"], w.tokens["gone"], w.tokens["old"]
	other := unknownToken(t)
	w.run(t, []testRequest{
		{"none", header(), nil, 401, 401, ""},
		{"tenant header alone", header("THANOS-TENANT", "alice"), nil, 401, 401, ""},
		{"bearer", header("Authorization", "Bearer "+alice), nil, 200, 200, "alice"},
		{"bearer, lower case, spaces", header("Authorization", "bearer   "+alice+" "), nil, 200, 200, "alice"},
		{"basic", header("Authorization", basic("whoever", alice)), nil, 200, 200, "alice"},
		{"basic without a user", header("Authorization", basic("", alice)), nil, 200, 200, "alice"},
		{"basic, the token as the user", header("Authorization", basic(alice, "")), nil, 401, 401, ""},
		{"basic, not base64", header("Authorization", "Basic !!!"), nil, 401, 401, ""},
		{"second token of a tenant", header("Authorization", "Bearer "+bob2), nil, 200, 200, "bob"},
		{"unknown token", header("Authorization", "Bearer "+other), nil, 401, 401, ""},
		{"not a token", header("Authorization", "Bearer x"), nil, 401, 401, ""},
		{"the token's hash", header("Authorization", "Bearer "+string(pki.Hash(other))), nil, 401, 401, ""},
		{"token, one character short", header("Authorization", "Bearer "+alice[:len(alice)-1]), nil, 401, 401, ""},
		{"another scheme", header("Authorization", "Digest "+alice), nil, 401, 401, ""},
		{"scheme alone", header("Authorization", "Bearer"), nil, 401, 401, ""},
		{"two credentials", header("Authorization", "Bearer "+alice, "Authorization", "Bearer "+bob2), nil, 401, 401, ""},
		{"same header", header("Authorization", "Bearer "+alice, "THANOS-TENANT", "alice"), nil, 200, 200, "alice"},
		{"empty header", header("Authorization", "Bearer "+alice, "THANOS-TENANT", ""), nil, 200, 200, "alice"},
		{"differing header", header("Authorization", "Bearer "+alice, "THANOS-TENANT", "bob"), nil, 403, 403, ""},
		{"differing scope", header("Authorization", "Bearer "+alice, "X-Scope-OrgID", "bob"), nil, 403, 403, ""},
		{"differing second header", header("Authorization", "Bearer "+alice, "THANOS-TENANT", "alice", "THANOS-TENANT", "bob"), nil, 403, 403, ""},
		{"differing header that is no id", header("Authorization", "Bearer "+alice, "THANOS-TENANT", "../x"), nil, 403, 403, ""},
		{"suspended", header("Authorization", "Bearer "+sam), nil, 403, 200, "sam"},
		{"deleted", header("Authorization", "Bearer "+gone), nil, 403, 403, ""},
		{"expired", header("Authorization", "Bearer "+old), nil, 401, 401, ""},
		{"certificate counts for nothing", header(), verified(pkix.Name{CommonName: "alice"}), 401, 401, ""},
	})
}

func TestRevokedTokenIsUnknown(t *testing.T) {
	w := newTestState(t, func(*clusterpb.Settings) {})
	alice, err := pki.ParseToken(w.tokens["alice"])
	if err != nil {
		t.Fatal(err)
	}
	w.Apply(&clusterpb.RevokeTenantToken{Tenant: "alice", Id: alice.ID})
	w.run(t, []testRequest{{"revoked", header("Authorization", "Bearer "+alice.Text()), nil, 401, 401, ""}})
}

func TestHeader(t *testing.T) {
	long := strings.Repeat("x", 128)
	for _, create := range []bool{true, false} {
		w := newTestState(t, func(s *clusterpb.Settings) {
			s.TenantAuth, s.AutoCreateTenants = clusterpb.TenantAuth_AUTH_HEADER, create
		})
		unknown := 403
		if create {
			unknown = 200
		}
		w.run(t, []testRequest{
			{"none: the default tenant", header(), nil, unknown, 200, "default-tenant"},
			{"empty: the default tenant", header("THANOS-TENANT", ""), nil, unknown, 200, "default-tenant"},
			{"known", header("THANOS-TENANT", "alice"), nil, 200, 200, "alice"},
			{"scope", header("X-Scope-OrgID", "alice"), nil, 200, 200, "alice"},
			{"empty, then scope", header("THANOS-TENANT", "", "X-Scope-OrgID", "alice"), nil, 200, 200, "alice"},
			{"both, equal", header("THANOS-TENANT", "alice", "X-Scope-OrgID", "alice"), nil, 200, 200, "alice"},
			{"both, differing", header("THANOS-TENANT", "alice", "X-Scope-OrgID", "bob"), nil, 403, 403, ""},
			{"one, twice, differing", header("THANOS-TENANT", "alice", "THANOS-TENANT", "bob"), nil, 403, 403, ""},
			{"unknown", header("THANOS-TENANT", "new"), nil, unknown, 200, "new"},
			{"every character", header("THANOS-TENANT", "A9._:@=+-z"), nil, unknown, 200, "A9._:@=+-z"},
			{"longest", header("THANOS-TENANT", long), nil, unknown, 200, long},
			{"too long", header("THANOS-TENANT", long+"x"), nil, 400, 400, ""},
			{"begins with a dot", header("THANOS-TENANT", ".."), nil, 400, 400, ""},
			{"a path", header("THANOS-TENANT", "a/b"), nil, 400, 400, ""},
			{"several tenants", header("THANOS-TENANT", "a|b"), nil, 400, 400, ""},
			{"a space around it", header("THANOS-TENANT", " alice"), nil, 400, 400, ""},
			{"not ASCII", header("THANOS-TENANT", "ü"), nil, 400, 400, ""},
			{"suspended", header("THANOS-TENANT", "sam"), nil, 403, 200, "sam"},
			{"deleted", header("THANOS-TENANT", "gone"), nil, 403, 403, ""},
			{"another's credential", header("Authorization", "Bearer x", "THANOS-TENANT", "alice"), nil, 200, 200, "alice"},
			{"a proxy's credential", header("Authorization", basic("proxy", "secret"), "Authorization", "Bearer 1234"), nil, unknown, 200, "default-tenant"},
			{"token", header("Authorization", "Bearer "+w.tokens["bob"]), nil, 200, 200, "bob"},
			{"token in basic", header("Authorization", basic("x", w.tokens["bob"])), nil, 200, 200, "bob"},
			{"token and its tenant", header("Authorization", "Bearer "+w.tokens["bob"], "THANOS-TENANT", "bob"), nil, 200, 200, "bob"},
			{"token and another tenant", header("Authorization", "Bearer "+w.tokens["bob"], "THANOS-TENANT", "alice"), nil, 403, 403, ""},
			{"token and another scope", header("Authorization", "Bearer "+w.tokens["bob"], "X-Scope-OrgID", "alice"), nil, 403, 403, ""},
			{"expired token", header("Authorization", "Bearer "+w.tokens["old"], "THANOS-TENANT", "bob"), nil, 401, 401, ""},
			{"token of a suspended tenant", header("Authorization", "Bearer "+w.tokens["sam"]), nil, 403, 200, "sam"},
			{"token of a deleted tenant", header("Authorization", "Bearer "+w.tokens["gone"]), nil, 403, 403, ""},
			{"unknown token", header("Authorization", "Bearer "+unknownToken(t), "THANOS-TENANT", "alice"), nil, 401, 401, ""},
			{"half a token", header("Authorization", "Bearer MUSTERT1.x", "THANOS-TENANT", "alice"), nil, 401, 401, ""},
			{"token without a scheme", header("Authorization", w.tokens["bob"]), nil, 401, 401, ""},
			{"token as the user", header("Authorization", basic(w.tokens["bob"], "")), nil, 401, 401, ""},
			{"token beside a proxy's credential", header("Authorization", basic("proxy", "secret"), "Authorization", "Bearer "+w.tokens["bob"]), nil, 401, 401, ""},
		})
	}
}

func TestHeaderByAnotherName(t *testing.T) {
	w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth = clusterpb.TenantAuth_AUTH_HEADER })
	ten := New(func() *state.State { return w.State() }, Config{TenantHeader: "x-team"})
	ask(t, ten.Write, testRequest{header: header("X-Team", "bob", "THANOS-TENANT", "alice"), tenant: "bob"}, 200, "")
	ask(t, ten.Write, testRequest{header: header("THANOS-TENANT", "alice"), tenant: "alice"}, 200, "")
}

func TestTenantHeadersThatContradictEachOtherAreRefused(t *testing.T) {
	pairs := [][2]string{{"THANOS-TENANT", "X-Scope-OrgID"}, {"X-Scope-OrgID", "THANOS-TENANT"}, {"X-Scope-OrgID", "X-Scope-OrgID"}}
	for _, auth := range []clusterpb.TenantAuth{clusterpb.TenantAuth_AUTH_HEADER, clusterpb.TenantAuth_AUTH_TOKEN} {
		w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth = auth })
		for _, own := range []string{"x-team", "THANOS-TENANT", "X-Scope-OrgID"} {
			ten := New(func() *state.State { return w.State() }, Config{TenantHeader: own})
			for _, p := range append(pairs, [2]string{own, own}) {
				h := header(p[0], "", p[0], "alice", p[1], "bob")
				if auth == clusterpb.TenantAuth_AUTH_TOKEN {
					h.Set("Authorization", "Bearer "+w.tokens["alice"])
				}
				ask(t, ten.Write, testRequest{header: h}, 403, "text/plain; charset=utf-8")
				ask(t, ten.Query, testRequest{header: h}, 403, "application/json")
				otlp := httptest.NewRecorder()
				ten.WriteOTLP(func(http.ResponseWriter, *http.Request, string) {}).ServeHTTP(otlp, &http.Request{Header: h})
				if otlp.Code != http.StatusForbidden {
					t.Errorf("OTLP with %v: status %d, want 403", h, otlp.Code)
				}
			}
		}
	}
}

func TestCertificate(t *testing.T) {
	with := func(field string) *testState {
		return newTestState(t, func(s *clusterpb.Settings) {
			s.TenantAuth, s.TenantCertificateField, s.AutoCreateTenants = clusterpb.TenantAuth_AUTH_CERTIFICATE, field, false
		})
	}
	subject := pkix.Name{CommonName: "alice", Organization: []string{"bob"}, OrganizationalUnit: []string{"sam"}}
	unverified := verified(subject)
	unverified.VerifiedChains = nil
	named := with("commonName")
	alice, bob := named.tokens["alice"], named.tokens["bob"]
	named.run(t, []testRequest{
		{"common name", header(), verified(subject), 200, 200, "alice"},
		{"same header", header("THANOS-TENANT", "alice"), verified(subject), 200, 200, "alice"},
		{"differing header", header("THANOS-TENANT", "bob"), verified(subject), 403, 403, ""},
		{"no TLS", header("THANOS-TENANT", "alice"), nil, 401, 401, ""},
		{"no certificate", header(), &tls.ConnectionState{}, 401, 401, ""},
		{"not verified", header(), unverified, 401, 401, ""},
		{"field empty", header(), verified(pkix.Name{}), 401, 401, ""},
		{"no id", header(), verified(pkix.Name{CommonName: "a b"}), 400, 400, ""},
		{"unknown", header(), verified(pkix.Name{CommonName: "new"}), 403, 200, "new"},
		{"deleted", header(), verified(pkix.Name{CommonName: "gone"}), 403, 403, ""},
		{"another's credential", header("Authorization", "Bearer x"), verified(subject), 200, 200, "alice"},
		{"token of the same tenant", header("Authorization", "Bearer "+alice), verified(subject), 200, 200, "alice"},
		{"token of another tenant", header("Authorization", "Bearer "+bob), verified(subject), 403, 403, ""},
		{"token alone", header("Authorization", "Bearer "+bob), nil, 200, 200, "bob"},
		{"unknown token", header("Authorization", "Bearer "+unknownToken(t)), verified(subject), 401, 401, ""},
	})
	with("organization").run(t, []testRequest{
		{"organization", header(), verified(subject), 200, 200, "bob"},
		{"two organizations", header(), verified(pkix.Name{Organization: []string{"alice", "bob"}}), 200, 200, "alice"},
		{"no organization", header(), verified(pkix.Name{CommonName: "alice"}), 401, 401, ""},
	})
	with("organizationalUnit").run(t, []testRequest{{"unit, suspended", header(), verified(subject), 403, 200, "sam"}})
}

func TestWithoutACluster(t *testing.T) {
	ten := New(state.EmptyState, Config{})
	ask(t, ten.Write, testRequest{header: header()}, 503, "text/plain; charset=utf-8")
	ask(t, ten.Query, testRequest{header: header()}, 503, "application/json")
}

// TestWritesWaitForTheFirstTenant checks that writes get 503 instead of 401 until the first tenant
// exists. A sender drops samples after a 401, and starting before the first tenant is created is
// not an error.
func TestWritesWaitForTheFirstTenant(t *testing.T) {
	w := &testState{statetest.New(t, time.Now, state.DefaultSettings()), map[string]string{}}
	early := []testRequest{
		{"unknown token", header("Authorization", "Bearer "+unknownToken(t)), nil, 503, 401, ""},
		{"empty token file", header("Authorization", "Bearer "), nil, 503, 401, ""},
		{"no credential", header(), nil, 503, 401, ""},
	}
	w.run(t, early)

	w.PutTenant("alice")
	w.token(t, "alice", "alice")
	for i := range early {
		early[i].write = 401
	}
	w.run(t, append(early, testRequest{"the first tenant", header("Authorization", "Bearer "+w.tokens["alice"]), nil, 200, 200, "alice"}))

	w.Apply(&clusterpb.DeleteTenant{Id: "alice"})
	w.run(t, []testRequest{
		{"of the deleted tenant", header("Authorization", "Bearer "+w.tokens["alice"]), nil, 403, 403, ""},
		{"unknown again", header("Authorization", "Bearer "+unknownToken(t)), nil, 503, 401, ""},
	})
}

func TestATokenOnlyAllowsItsAccessInEveryMode(t *testing.T) {
	for _, auth := range []clusterpb.TenantAuth{clusterpb.TenantAuth_AUTH_TOKEN, clusterpb.TenantAuth_AUTH_HEADER, clusterpb.TenantAuth_AUTH_CERTIFICATE} {
		w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth, s.TenantCertificateField = auth, "commonName" })
		create := func(access clusterpb.TokenAccess) string {
			token, err := pki.TokenFrom(pki.Fingerprint{}, rand.Reader)
			if err != nil {
				t.Fatal(err)
			}
			w.Apply(&clusterpb.CreateTenantToken{Tenant: "alice", Token: &clusterpb.TenantToken{Id: token.ID, Hash: token.Hash(), Access: access}})
			return token.Text()
		}
		reader, writer := create(clusterpb.TokenAccess_ACCESS_READ), create(clusterpb.TokenAccess_ACCESS_WRITE)
		w.run(t, []testRequest{
			{"read-only", header("Authorization", "Bearer "+reader), nil, 403, 200, "alice"},
			{"read-only as a password", header("Authorization", basic("", reader)), nil, 403, 200, "alice"},
			{"read-only with a header and a certificate", header("Authorization", "Bearer "+reader, "Thanos-Tenant", "alice"), verified(pkix.Name{CommonName: "alice"}), 403, 200, "alice"},
			{"write-only", header("Authorization", "Bearer "+writer), nil, 200, 403, "alice"},
		})
	}
}

func TestRecordingATokensUseAddsNoAllocationToAWrite(t *testing.T) {
	w := newTestState(t, func(*clusterpb.Settings) {})
	auth := New(w.State, Config{})
	r := httptest.NewRequest(http.MethodPost, "/", nil)
	r.Header = header("Authorization", "Bearer "+w.tokens["alice"])
	var sink *http.Request
	handler := auth.Write(func(_ http.ResponseWriter, r *http.Request, _ string) { sink = r })
	rec := httptest.NewRecorder()
	recorded := testing.AllocsPerRun(100, func() { handler.ServeHTTP(rec, r) })
	unrecorded := testing.AllocsPerRun(100, func() {
		who, _ := auth.resolve(r, true)
		sink = r.WithContext(context.WithValue(r.Context(), authenticatedKey{}, who))
	})
	if recorded != unrecorded {
		t.Errorf("a write has %v allocations, and its authentication alone %v", recorded, unrecorded)
	}
	if auth.uses.Of(Token(sink.Context())).Write == 0 {
		t.Error("the use was not recorded")
	}
}
