package tenancy

import (
	"net/http"
	"strings"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/trust"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// authorize checks the origin of a request, and then resolves its tenant.
func (t *Authenticator) authorize(r *http.Request, route route) (identity, *refusal) {
	st := t.state()
	if st == nil || st.Cluster() == nil {
		return identity{}, refuseWithoutCluster()
	}
	client := trust.ClientOf(r)
	client.Writes = route.writes
	client.Credential = st.Settings().GetTenantAuth() != clusterpb.TenantAuth_AUTH_HEADER || hasTenantToken(r)
	if refused := t.checkOrigin(r, client, route); refused != nil {
		return identity{}, refused
	}
	who, refused := t.resolve(r, route.writes)
	if who.token != nil { // the token is valid, even if its tenant is suspended for now
		t.trust.NoteToken(client)
	}
	if refused != nil {
		return who, refused
	}
	if client.Credential && !who.authenticated { // tenant_auth has changed meanwhile
		client.Credential = false
		return who, t.checkOrigin(r, client, route)
	}
	return who, nil
}

// checkOrigin refuses untrusted clients and foreign web pages. An untrusted sender gets 503, so that it keeps its samples.
func (t *Authenticator) checkOrigin(r *http.Request, client trust.Client, route route) *refusal {
	if !route.readOnly && fromForeignPage(r, route.writes) {
		return refuse(http.StatusForbidden, "a foreign web page may not change anything; if this is the node's own page, make the proxy forward the Host header")
	}
	untrusted := t.trust.Admit(client)
	switch {
	case untrusted == nil:
		return nil
	case route.writes:
		return refuse(http.StatusServiceUnavailable, "%v", untrusted).because(cause.Untrusted)
	default:
		return refuse(http.StatusForbidden, "%v", untrusted).because(cause.Untrusted)
	}
}

var crossOrigin = http.NewCrossOriginProtection()

// fromForeignPage reports whether a browser has sent a request that may change something, on behalf of another site.
//
// A page can add the console's header or a bearer token only after a preflight request, which only query routes accept.
// Such requests are therefore admitted even if a proxy has replaced their Host header.
func fromForeignPage(r *http.Request, writes bool) bool {
	if writes && r.Method == http.MethodGet { // the check admits every GET
		r = &http.Request{Method: http.MethodPost, URL: r.URL, Host: r.Host, Header: r.Header}
	}
	return crossOrigin.Check(r) != nil && r.Header.Get(consoleHeader) == "" && !strings.HasPrefix(r.Header.Get("Authorization"), "Bearer ")
}
