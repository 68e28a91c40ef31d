package admin

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// token creates a token with the given role through the API.
func (b *testNode) token(role string) string {
	b.t.Helper()
	var made struct{ Token string }
	b.call("POST", "/tokens", `{"role":"`+role+`"}`, 200).as(&made)
	return made.Token
}

func TestPlainHTTPServesMetricsOnly(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		admin := b.token("admin")
		srv := testkit.NewServer(t, b.handler())
		if r := ask(t, srv.Client(), srv.URL+"/metrics", "GET", ""); r.code != 200 {
			t.Errorf("metrics: %d", r.code)
		}
		for _, path := range []string{"/console/x.js", "/api/v1/cluster/status", "/api/v1/query", "/debug/pprof/", "/metrics/x", "/-/reload", "/nothing"} {
			r := ask(t, srv.Client(), srv.URL+path, "GET", "", "Authorization", "Bearer "+admin)
			if r.code != 403 || !strings.Contains(r.text, "use https or the unix socket") {
				t.Errorf("%s: %d %s", path, r.code, r.text)
			}
		}
		if r := ask(t, srv.Client(), srv.URL+"/metrics", "POST", ""); r.code != 403 {
			t.Errorf("POST /metrics: %d", r.code)
		}
	})
}

// The console page prompts for the token, so loading the page cannot require one.
func TestTheConsoleNeedsTLSAndNoToken(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		try := func(method, path string, conn *tls.ConnectionState) *httptest.ResponseRecorder {
			r := httptest.NewRequest(method, path, nil)
			r.Host, r.TLS = "n1:10902", conn
			w := httptest.NewRecorder()
			Authorize(b.node, nil, time.Now, writeAddress, http.NotFoundHandler()).ServeHTTP(w, r)
			return w
		}
		overTLS := &tls.ConnectionState{}
		if w := try("GET", "/", nil); w.Code != 302 || w.Header().Get("Location") != "https://n1:10902/" {
			t.Errorf("plain HTTP: %d to %q", w.Code, w.Header().Get("Location"))
		}
		if w := try("POST", "/", nil); w.Code != 403 {
			t.Errorf("POST over plain HTTP: %d", w.Code)
		}
		if w := try("GET", "/", overTLS); w.Code != 404 { // 404 means authorized: this test has no console handler
			t.Errorf("over TLS: %d", w.Code)
		}
		for _, line := range []string{
			"POST /", "GET /console", "GET /console/", "GET /console/../api/v1/rings", "GET //", "GET /index.html", "GET /api/v1/whoami",
		} {
			method, path, _ := strings.Cut(line, " ")
			if w := try(method, path, overTLS); w.Code != 401 {
				t.Errorf("%s: %d", line, w.Code)
			}
		}
	})
}

// A proxy or client certificate can authenticate a browser implicitly, so cross-origin changes must
// be rejected.
func TestPagesOfOtherOriginsChangeNothing(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		url, client := b.https()
		token := b.token("operator")
		own := strings.Replace(url, "127.0.0.1", "localhost", 1)
		for name, c := range map[string]struct {
			method string
			header []string
			want   int
		}{
			"not a browser":              {"PUT", nil, 200},
			"the console":                {"PUT", []string{"Sec-Fetch-Site", "same-origin", "Origin", own}, 200},
			"the console, older browser": {"PUT", []string{"Origin", url}, 200},
			"a page elsewhere":           {"PUT", []string{"Sec-Fetch-Site", "cross-site", "Origin", "https://example.org"}, 403},
			"a page on another port":     {"PUT", []string{"Sec-Fetch-Site", "same-site", "Origin", "https://127.0.0.1:1"}, 403},
			"an older browser":           {"DELETE", []string{"Origin", "https://example.org"}, 403},
			"a page without an origin":   {"PUT", []string{"Origin", "null"}, 403},
			"a link to a page":           {"GET", []string{"Sec-Fetch-Site", "cross-site"}, 200},
		} {
			header := append([]string{"Authorization", "Bearer " + token}, c.header...)
			body := ""
			if c.method == "PUT" {
				body = "{}"
			}
			b.call("PUT", "/tenants/a", "{}", 200)
			r := ask(t, client, url+"/api/v1/tenants/a", c.method, body, header...)
			if r.code != c.want || c.want == 403 && !strings.Contains(r.text, "cross-origin") {
				t.Errorf("%s: %d %s", name, r.code, r.text)
			}
			// Cross-origin queries are allowed, because dashboards send them through proxies that
			// rewrite the host.
			if r := ask(t, client, url+"/api/v1/query", "POST", "", header...); r.code != 404 { // 404 means authorized: this test has no query handler
				t.Errorf("%s: a query gets %d %s", name, r.code, r.text)
			}
		}
	})
}

// roleCases lists requests over TLS and the expected status code for each role.
var roleCases = []struct {
	method, path, body       string
	viewer, operator, admins int
}{
	{"GET", "/api/v1/cluster/status", "", 200, 200, 200},
	{"GET", "/api/v1/whoami", "", 200, 200, 200},
	{"GET", "/api/v1/tenants", "", 200, 200, 200},
	{"POST", "/api/v1/rings/default/plan", "", 200, 200, 200},
	{"POST", "/api/v1/query", "", 404, 404, 404}, // 404 means authorized: this test has no query handler
	{"PUT", "/api/v1/tenants/a", "{}", 403, 200, 200},
	{"POST", "/api/v1/tenants/a/tokens", "{}", 403, 200, 200},
	{"DELETE", "/api/v1/tenants/nobody", "", 403, 404, 404},
	{"PUT", "/api/v1/settings", "{}", 403, 200, 200},
	{"DELETE", "/api/v1/rings/plan", "", 403, 404, 404},
	{"GET", "/api/v1/tokens", "", 403, 403, 200},
	{"POST", "/api/v1/tokens", `{"role":"viewer"}`, 403, 403, 200},
	{"POST", "/api/v1/cluster/init", "{}", 403, 403, 409},
	{"GET", "/debug/pprof/heap", "", 403, 403, 404},
	{"GET", "/api/v1/snapshot", "", 403, 403, 200},
	{"GET", "/api/v1/certificates", "", 403, 403, 200},
	{"POST", "/api/v1/certificates", "{}", 403, 403, 400},
	{"POST", "/api/v1/certificates/rotate", "{\"finish\":true}", 403, 403, 404},
	{"GET", "/api/v1/queries", "", 404, 404, 404}, // 404 means authorized: this test has no handler for listing queries
	{"DELETE", "/api/v1/queries/n1-x", "", 403, 404, 404},
	{"POST", "/api/v1/tenants/t/relabel", "{}", 404, 404, 404},
	{"GET", "/metrics", "", 200, 200, 200},
}

func TestTokensOverTLS(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		url, client := b.https()
		tokens := map[string]string{
			"none": "", "garbage": "x", "node": b.token("node"), "viewer": b.token("viewer"), "operator": b.token("operator"), "admin": b.token("admin"),
		}
		b.call("PUT", "/tenants/t", `{}`, 200)
		var tenant struct{ Token string }
		b.call("POST", "/tenants/t/tokens", ``, 200).as(&tenant)
		tokens["tenant"] = tenant.Token

		for _, c := range roleCases {
			for who, text := range tokens {
				want := 401
				switch who {
				case "viewer":
					want = c.viewer
				case "operator":
					want = c.operator
				case "admin":
					want = c.admins
				}
				if c.path == "/metrics" {
					want = 200
				}
				r := ask(t, client, url+c.path, c.method, c.body, "Authorization", "Bearer "+text)
				if r.code != want {
					t.Errorf("%s: %s %s: %d, want %d: %s", who, c.method, c.path, r.code, want, r.text)
				}
				if (r.code == 401) != (r.header.Get("WWW-Authenticate") != "") {
					t.Errorf("%s: %s %s: WWW-Authenticate %q", who, c.method, c.path, r.header.Get("WWW-Authenticate"))
				}
			}
		}
		for _, h := range [][]string{
			{},
			{"Authorization", tokens["admin"]},
			{"Authorization", "Basic " + tokens["admin"]},
			{"Authorization", "Bearer " + tokens["admin"] + "x"},
			{"Authorization", "Bearer " + tokens["viewer"], "Authorization", "Bearer " + tokens["admin"]},
		} {
			if r := ask(t, client, url+"/api/v1/tokens", "GET", "", h...); r.code != 401 {
				t.Errorf("%v: %d", h, r.code)
			}
		}

		var events struct{ Events []Event }
		b.call("GET", "/cluster/events", "", 200).as(&events)
		found := false
		for _, e := range events.Events {
			if e.Action == "tenant created" && e.Object == "a" {
				id, err := pki.ParseToken(tokens["operator"])
				ok(t, err)
				idAdmin, err := pki.ParseToken(tokens["admin"])
				ok(t, err)
				found = e.Actor == "operator token "+id.ID || e.Actor == "admin token "+idAdmin.ID
			}
		}
		if !found {
			t.Error("no event says whose token created the tenant")
		}

		// A revoked token is rejected immediately.
		viewer, err := pki.ParseToken(tokens["viewer"])
		ok(t, err)
		b.call("DELETE", "/tokens/"+viewer.ID, "", 200)
		if r := ask(t, client, url+"/api/v1/rings", "GET", "", "Authorization", "Bearer "+tokens["viewer"]); r.code != 401 {
			t.Errorf("revoked: %d", r.code)
		}
	})
}

func TestAnExpiredTokenHasNoRole(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		var made struct{ Token string }
		b.call("POST", "/tokens", `{"role":"admin","expires":"1h"}`, 200).as(&made)
		r := httptest.NewRequest(http.MethodGet, "/", nil)
		r.Header.Set("Authorization", "Bearer "+made.Token)
		if has, c, why := identify(b.node.State(), r, time.Now()); has != admin || !strings.HasPrefix(c.actor, "admin token ") || why != "" {
			t.Errorf("valid: %v %+v %s", has, c, why)
		}
		if has, _, why := identify(b.node.State(), r, time.Now().Add(2*time.Hour)); has != noRole || !strings.Contains(why, "has expired at 2") {
			t.Errorf("expired: %v %s", has, why)
		}
	})
}

// TestEveryRouteHasItsRole lists every route with its required role, so that adding a route forces
// a decision about its role.
func TestEveryRouteHasItsRole(t *testing.T) {
	want := map[string]role{
		"GET /api/v1/openapi.json": viewer, "GET /api/v1/whoami": viewer, "GET /api/v1/cluster/verify": viewer, "GET /api/v1/snapshot": admin, "POST /api/v1/snapshot": admin, "POST /api/v1/cluster/members/{name}/undrain": operator,
		"POST /api/v1/cluster/accept-loss": operator,
		"GET /api/v1/cluster/status":       viewer, "GET /api/v1/cluster/members": viewer, "GET /api/v1/cluster/members/{name}": viewer,
		"PUT /api/v1/cluster/members/{name}": operator, "DELETE /api/v1/cluster/members/{name}": operator,
		"GET /api/v1/cluster/events": viewer, "POST /api/v1/cluster/init": admin, "POST /api/v1/cluster/join": admin,
		"POST /api/v1/cluster/leader": operator,
		"GET /api/v1/blocks":          viewer, "GET /api/v1/history": viewer, "GET /api/v1/differences": viewer,
		"GET /api/v1/tenants": viewer, "GET /api/v1/tenants/{id}": viewer, "PUT /api/v1/tenants/{id}": operator,
		"POST /api/v1/tenants/{id}/undelete": operator, "GET /api/v1/deletions": viewer,
		"DELETE /api/v1/tenants/{id}": operator, "GET /api/v1/tenants/{id}/tokens": viewer,
		"POST /api/v1/tenants/{id}/tokens": operator, "DELETE /api/v1/tenants/{id}/tokens/{tid}": operator,
		"GET /api/v1/tenants/{id}/ring": viewer, "PUT /api/v1/tenants/{id}/ring": operator, "POST /api/v1/rings": operator,
		"GET /api/v1/rings": viewer, "GET /api/v1/rings/{name}": viewer, "PUT /api/v1/rings/{name}": operator,
		"DELETE /api/v1/rings/{name}": operator, "GET /api/v1/rings/{name}/slots": viewer,
		"POST /api/v1/rings/{name}/plan": viewer, "POST /api/v1/rings/{name}/rebalance": operator,
		"GET /api/v1/queries": viewer, "DELETE /api/v1/queries/{id}": operator, "GET /api/v1/senders": viewer,
		"GET /api/v1/usage": viewer, "GET /api/v1/tenants/{id}/usage": viewer, "GET /api/v1/tenants/{id}/metrics": viewer,
		"GET /api/v1/tenants/{id}/refusals": viewer, "POST /api/v1/tenants/{id}/relabel": viewer,
		"GET /api/v1/ca": viewer, "GET /api/v1/settings": viewer, "PUT /api/v1/settings": operator,
		"GET /api/v1/certificates": admin, "POST /api/v1/certificates": admin, "DELETE /api/v1/certificates/{serial}": admin,
		"POST /api/v1/certificates/renew": admin, "POST /api/v1/certificates/rotate": admin,
		"POST /api/v1/cluster/members/{name}/drain": operator,
		"POST /api/v1/cluster/recover":              admin,
		"DELETE /api/v1/cluster/founder":            admin,
		"GET /api/v1/tokens":                        admin, "POST /api/v1/tokens": admin, "DELETE /api/v1/tokens/{id}": admin,
		"GET /api/v1/imports/{id}": admin, "POST /api/v1/imports/{id}": admin, ImportBlockRoute: admin,
		"GET /api/v1/imports": admin, "POST /api/v1/imports/{id}/runs": admin, UndoImportRoute: admin,

		"GET /api/v1/series-deletions": viewer, "GET /api/v1/tenants/{id}/series-deletions": viewer, "POST /api/v1/tenants/{id}/series-deletions": operator,
		"POST /api/v1/tenants/{id}/admin/tsdb/delete_series": operator, "PUT /api/v1/tenants/{id}/admin/tsdb/delete_series": operator,
		"POST /api/v1/tenants/{id}/series-deletions/{deletion}/undo": operator, "POST /api/v1/tenants/{id}/series-deletions/{deletion}/forget": operator,
		LostBlocksRoute: admin, WithdrawLossRoute: admin,
		TakeOverRoute: admin, "GET /api/v1/erasures": admin, "POST /api/v1/erasures/{id}": admin,

		"GET /api/v1/rule-groups": viewer, "GET /api/v1/tenants/{id}/rules": viewer, "PUT /api/v1/tenants/{id}/rules": operator,
		"GET /api/v1/tenants/{id}/rules/{namespace}": viewer, "DELETE /api/v1/tenants/{id}/rules/{namespace}": operator,
	}
	routes := (&api{}).routes()
	for pattern := range routes {
		method, path, _ := strings.Cut(pattern, " ")
		r := httptest.NewRequest(method, path, nil)
		r.TLS = &tls.ConnectionState{}
		if got, known := requiredRole(r), want[pattern]; known == noRole || got != known {
			t.Errorf("%s needs %v, want %v", pattern, got, known)
		}
	}
	if len(want) != len(routes) {
		t.Errorf("%d routes, %d are listed here", len(routes), len(want))
	}
	// Only a POST to /rings/{name}/plan or /tenants/{id}/relabel is a read-only preview. Similar
	// paths, such as a ring named "plan", need the operator role.
	for _, line := range []string{
		"PUT /api/v1/rings/plan", "DELETE /api/v1/rings/plan", "POST /api/v1/rings/plan", "PUT /api/v1/rings/default/plan",
		"POST /api/v1/tenants/relabel", "PUT /api/v1/tenants/a/relabel", "POST /api/v1/tenants/a/plan",
		"PUT /api/v1/rings/default%2Fplan", "POST /api/v1/rings//plan", "PUT /api/v1/query", "DELETE /api/v1/series",
	} {
		method, path, _ := strings.Cut(line, " ")
		if got := requiredRole(httptest.NewRequest(method, path, nil)); got != operator {
			t.Errorf("%s needs %v, want %v", line, got, operator)
		}
	}
	for _, r := range []clusterpb.TokenRole{clusterpb.TokenRole_ROLE_NODE, clusterpb.TokenRole_TOKEN_ROLE_UNSPECIFIED} {
		if tokenRoles[r] != noRole {
			t.Errorf("%v may do something", r)
		}
	}
}

type staleNode struct{ Authority }

func (staleNode) Stale() string { return "it lacks revision 7" }

func (staleNode) State() *state.State { return state.EmptyState() }

func TestAStaleNodeAcceptsNoOperatorToken(t *testing.T) {
	for path, want := range map[string]int{"/api/v1/tenants": http.StatusServiceUnavailable, "/metrics": http.StatusNotFound} {
		r := httptest.NewRequest(http.MethodGet, path, nil)
		r.TLS = &tls.ConnectionState{}
		r.Header.Set("Authorization", "Bearer any")
		w := httptest.NewRecorder()
		Authorize(staleNode{}, nil, time.Now, writeAddress, http.NotFoundHandler()).ServeHTTP(w, r)
		require.Equal(t, want, w.Code, path)
	}
}
