package tenancy

import (
	"context"
	"crypto/x509/pkix"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// staleNode simulates a node that has an old control state until a linearizable read barrier brings
// it up to date.
type staleNode struct {
	mu     sync.Mutex
	old    *state.State
	newest func() *state.State
	err    error // error that the read barrier returns, or nil for success
	takes  time.Duration
	asked  int
}

func (b *staleNode) state() *state.State {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.old
}

func (b *staleNode) readPoint(ctx context.Context) (uint64, error) {
	b.mu.Lock()
	b.asked++
	takes, err := b.takes, b.err
	b.mu.Unlock()
	select {
	case <-time.After(takes):
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	if err != nil {
		return 0, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.newest != nil {
		b.old = b.newest()
	}
	return b.old.Revision(), nil
}

func (b *staleNode) asks() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.asked
}

func (b *staleNode) tenancy() *Authenticator {
	return New(b.state, Config{ReadPoint: b.readPoint})
}

// sendWrite sends a write, and returns the response and the tenant that was passed to the handler.
func sendWrite(ten *Authenticator, s testRequest) (code int, tenant, text string) {
	h := ten.Write(func(_ http.ResponseWriter, _ *http.Request, id string) { tenant = id })
	r := httptest.NewRequest(http.MethodPost, "/", nil)
	r.Header, r.TLS = s.header, s.tls
	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, r)
	return rec.Code, tenant, rec.Body.String()
}

// TestAStaleStateRefusesNoRequestForGood changes the control state without the node's knowledge.
// The old state would refuse each request, and the new state accepts it.
func TestAStaleStateRefusesNoRequestForGood(t *testing.T) {
	type change func(t *testing.T, w *testState)
	set := func(f func(*clusterpb.Settings)) change {
		return func(t *testing.T, w *testState) {
			s := proto.CloneOf(w.State().Settings())
			f(s)
			w.Apply(&clusterpb.PutSettings{Settings: s})
		}
	}
	create := func(id string) change {
		return func(t *testing.T, w *testState) { w.put(t, id, clusterpb.TenantState_TENANT_ACTIVE) }
	}
	token, byHeader, byCertificate := clusterpb.TenantAuth_AUTH_TOKEN, clusterpb.TenantAuth_AUTH_HEADER, clusterpb.TenantAuth_AUTH_CERTIFICATE
	for _, c := range []struct {
		name   string
		auth   clusterpb.TenantAuth
		change change
		ask    func(w *testState) testRequest
		tenant string
	}{
		{"a new token", token, func(t *testing.T, w *testState) { w.token(t, "alice", "new") }, func(w *testState) testRequest {
			return testRequest{header: header("Authorization", "Bearer "+w.tokens["new"])}
		}, "alice"},
		{"a new token where headers count", byHeader, func(t *testing.T, w *testState) { w.token(t, "alice", "new") }, func(w *testState) testRequest {
			return testRequest{header: header("Authorization", "Bearer "+w.tokens["new"])}
		}, "alice"},
		{"a new tenant", byHeader, create("new"), func(*testState) testRequest { return testRequest{header: header("THANOS-TENANT", "new")} }, "new"},
		{"a tenant created again", byHeader, create("gone"), func(*testState) testRequest { return testRequest{header: header("THANOS-TENANT", "gone")} }, "gone"},
		{"a tenant that may write again", byHeader, create("sam"), func(*testState) testRequest { return testRequest{header: header("THANOS-TENANT", "sam")} }, "sam"},
		{"tenants are created now", byHeader, set(func(s *clusterpb.Settings) { s.AutoCreateTenants = true }), func(*testState) testRequest { return testRequest{header: header("THANOS-TENANT", "new")} }, "new"},
		{"headers count now", token, set(func(s *clusterpb.Settings) { s.TenantAuth = byHeader }), func(*testState) testRequest { return testRequest{header: header("THANOS-TENANT", "alice")} }, "alice"},
		{"certificates count now", token, set(func(s *clusterpb.Settings) { s.TenantAuth = byCertificate }), func(*testState) testRequest { return testRequest{tls: verified(pkix.Name{CommonName: "alice"})} }, "alice"},
		{"another field counts now", byCertificate, set(func(s *clusterpb.Settings) { s.TenantCertificateField = "organization" }), func(*testState) testRequest {
			return testRequest{tls: verified(pkix.Name{CommonName: "a b", Organization: []string{"alice"}})}
		}, "alice"},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newTestState(t, func(s *clusterpb.Settings) {
				s.TenantAuth, s.TenantCertificateField, s.AutoCreateTenants = c.auth, "commonName", false
			})
			b := &staleNode{old: w.State(), err: errors.New("no leader since noon")}
			c.change(t, w)
			b.newest = func() *state.State { return w.State() }
			s := c.ask(w)
			if s.header == nil {
				s.header = header()
			}
			if code, _, text := sendWrite(b.tenancy(), s); code != 503 || !strings.Contains(text, "no leader since noon") {
				t.Errorf("cut off: %d %s, want 503 and the reason", code, text)
			}
			b.err = nil
			if code, tenant, text := sendWrite(b.tenancy(), s); code != 200 || tenant != c.tenant {
				t.Errorf("%d %s as tenant %q, want %q", code, text, tenant, c.tenant)
			}
		})
	}
}

func TestInvalidRequestsAreRefusedWithoutAReadPoint(t *testing.T) {
	for _, c := range []struct {
		name   string
		auth   clusterpb.TenantAuth
		header http.Header
		code   int
	}{
		{"nothing", clusterpb.TenantAuth_AUTH_TOKEN, header(), 401},
		{"no token", clusterpb.TenantAuth_AUTH_TOKEN, header("Authorization", "Bearer x"), 401},
		{"half a token", clusterpb.TenantAuth_AUTH_TOKEN, header("Authorization", "Bearer MUSTERT1.x", "THANOS-TENANT", "alice"), 401},
		{"half a token where headers count", clusterpb.TenantAuth_AUTH_HEADER, header("Authorization", "Bearer MUSTERT1.x"), 401},
		{"no certificate", clusterpb.TenantAuth_AUTH_CERTIFICATE, header(), 401},
		{"no tenant's name", clusterpb.TenantAuth_AUTH_HEADER, header("THANOS-TENANT", "../a"), 400},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth, s.TenantCertificateField = c.auth, "commonName" })
			b := &staleNode{old: w.State(), err: errors.New("no leader")}
			if code, _, text := sendWrite(b.tenancy(), testRequest{header: c.header}); code != c.code || b.asks() != 0 {
				t.Errorf("%d %s after %d read points, want %d and none", code, text, b.asks(), c.code)
			}
		})
	}
}

// TestKnownTenantsNeedNoReadPoint checks that a node without a leader accepts the tenants in its
// own control state.
func TestKnownTenantsNeedNoReadPoint(t *testing.T) {
	w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth = clusterpb.TenantAuth_AUTH_TOKEN })
	b := &staleNode{old: w.State(), err: errors.New("no leader")}
	if code, tenant, text := sendWrite(b.tenancy(), testRequest{header: header("Authorization", "Bearer "+w.tokens["bob"])}); code != 200 || tenant != "bob" || b.asks() != 0 {
		t.Errorf("%d %s as %q after %d read points", code, text, tenant, b.asks())
	}
}

// TestUnknownTokensCauseFewReadPoints checks that a hundred unknown tokens per second for a minute
// cause few Raft read barriers, with and without a leader.
func TestUnknownTokensCauseFewReadPoints(t *testing.T) {
	stranger := testRequest{header: header("Authorization", "Bearer "+unknownToken(t))}
	for _, c := range []struct {
		err  error
		code int
	}{{nil, 401}, {errors.New("no leader"), 503}} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth = clusterpb.TenantAuth_AUTH_TOKEN })
			b := &staleNode{old: w.State(), err: c.err}
			ten := b.tenancy()
			for range 6000 {
				time.Sleep(10 * time.Millisecond)
				if code, _, text := sendWrite(ten, stranger); code != c.code {
					t.Fatalf("%d %s, want %d", code, text, c.code)
				}
			}
			if got := b.asks(); got < 55 || got > 61 {
				t.Errorf("%d read points in a minute, want one a second", got)
			}
		})
	}
}

func TestWaitingForAReadPointIsBounded(t *testing.T) {
	stranger := testRequest{header: header("Authorization", "Bearer "+unknownToken(t))}
	synctest.Test(t, func(t *testing.T) {
		w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth = clusterpb.TenantAuth_AUTH_TOKEN })
		b := &staleNode{old: w.State(), takes: time.Hour}
		ten := b.tenancy()
		var all sync.WaitGroup
		for range maxWaiting {
			all.Go(func() {
				if code, _, text := sendWrite(ten, stranger); code != 503 {
					t.Errorf("%d %s", code, text)
				}
			})
		}
		synctest.Wait()
		began := time.Now()
		if code, _, text := sendWrite(ten, stranger); code != 503 || time.Since(began) != 0 {
			t.Errorf("one more: %d %s after %v", code, text, time.Since(began))
		}
		all.Wait()
		if took := time.Since(began); took != readPointTimeout {
			t.Errorf("they waited %v, want %v", took, readPointTimeout)
		}
		if got := b.asks(); got != maxWaiting {
			t.Errorf("%d read points", got)
		}
	})
}

func TestACancelledRequestDoesNotCountAsAFailure(t *testing.T) {
	w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth = clusterpb.TenantAuth_AUTH_TOKEN })
	b := &staleNode{old: w.State(), takes: time.Hour}
	ten := b.tenancy()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := ten.Confirm(ctx); err == nil {
		t.Fatal("no read point, and no error")
	}
	b.takes = 0
	if err := ten.Confirm(t.Context()); err != nil {
		t.Errorf("the next one is told of %v", err)
	}
}

// TestACredentialAuthenticatesTheTenant checks that a request identified by a header may write to
// other tenants, while a request with a token may not, regardless of tenant_auth.
func TestACredentialAuthenticatesTheTenant(t *testing.T) {
	w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth = clusterpb.TenantAuth_AUTH_HEADER })
	ten := New(func() *state.State { return w.State() }, Config{})
	for _, c := range []struct {
		header http.Header
		bound  bool
	}{{header("THANOS-TENANT", "bob"), false}, {header("Authorization", "Bearer "+w.tokens["bob"]), true}} {
		called := false
		h := ten.Write(func(_ http.ResponseWriter, r *http.Request, _ string) {
			called = true
			if Authenticated(r.Context()) != c.bound {
				t.Errorf("bound: %v, want %v", !c.bound, c.bound)
			}
		})
		r := httptest.NewRequest(http.MethodPost, "/", nil)
		r.Header = c.header
		h.ServeHTTP(httptest.NewRecorder(), r)
		if !called {
			t.Error("refused")
		}
	}
}

// A voter whose data directory was rolled back may have lost the revocation of a token.
func TestACredentialThatMayBeRevokedDoesNotRead(t *testing.T) {
	w := newTestState(t, func(s *clusterpb.Settings) { s.TenantAuth = clusterpb.TenantAuth_AUTH_HEADER })
	ten := New(w.State, Config{MissesRevocations: func() string { return "n3 went back in time" }})
	byToken, byHeader := header("Authorization", "Bearer "+w.tokens["bob"]), header("THANOS-TENANT", "bob")
	for _, c := range []struct {
		name   string
		guard  func(func(http.ResponseWriter, *http.Request, string)) http.Handler
		header http.Header
		code   int
	}{{"a token reads", ten.Query, byToken, 503}, {"a header reads", ten.Query, byHeader, 200}, {"a token writes", ten.Write, byToken, 200}} {
		r := httptest.NewRequest(http.MethodPost, "/", nil)
		r.Header = c.header
		rec := httptest.NewRecorder()
		c.guard(func(http.ResponseWriter, *http.Request, string) {}).ServeHTTP(rec, r)
		if rec.Code != c.code {
			t.Errorf("%s: %d %s, want %d", c.name, rec.Code, rec.Body, c.code)
		}
	}
}
