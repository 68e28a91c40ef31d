package admin

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/console"
	"github.com/muster-metrics/muster/api/trust"
	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// role is a caller's permission level on the operator door (--http.address). A higher role includes
// the lower ones.
type role int

const (
	noRole   role = iota // callers without a role may access only unauthenticated endpoints
	monitor              // trusted networks may read the metrics
	viewer               // viewers may only read
	operator             // operators may read and change the cluster
	admin                // admins may also access tokens, certificates, snapshots, imports, erasures and profiles
)

func (r role) String() string {
	return [...]string{"nobody", "monitor", "viewer", "operator", "admin"}[r]
}

var tokenRoles = map[clusterpb.TokenRole]role{
	clusterpb.TokenRole_ROLE_VIEWER:   viewer,
	clusterpb.TokenRole_ROLE_OPERATOR: operator,
	clusterpb.TokenRole_ROLE_ADMIN:    admin,
}

// caller holds a request's identity, as recorded in cluster events, and its role.
type caller struct {
	actor, source string
	role          role
}

type callerKey struct{}

// CallerName returns the identity of the request's sender, as recorded in cluster events.
func CallerName(r *http.Request) string { return callerOf(r).actor }

func callerOf(r *http.Request) caller {
	if c, ok := r.Context().Value(callerKey{}).(caller); ok {
		return c
	}
	return caller{actor: "unknown", source: r.RemoteAddr}
}

// Authority has the control state against which tokens are checked.
type Authority interface {
	State() *state.State
	// Stale returns the reason why the state may lack a revocation, or "".
	Stale() string
}

// Authorize enforces access control on the operator door. Requests over the Unix socket have full
// access. Plain HTTP serves only health checks, and metrics for trusted networks. Over TLS, every other route needs a
// bearer token with a sufficient role, except for the console's static files, which contain no
// data. Cross-origin browser requests cannot change anything. Tenants are referred to the port of writeAddress.
func Authorize(node Authority, guard *trust.Guard, now func() time.Time, writeAddress func() string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		need := requiredRole(r)
		switch stale := node.Stale(); {
		case need > viewer && crossOrigin.Check(r) != nil:
			send(w, http.StatusForbidden, &problem{
				Message: "cross-origin browser requests may not change anything",
				Next:    "if the console is behind a proxy, configure the proxy to forward the Host header",
			})
		case isSocket(r):
			serveAs(w, r, next, socketCaller(r))
		case need == noRole:
			serveAs(w, r, next, healthCaller(node, guard, r, now()))
		case need == monitor && (r.TLS == nil || r.Header.Get("Authorization") == "" || guard.Allows(trust.ClientOf(r))):
			if refusal := guard.Admit(metricsClient(node, r, now())); refusal != nil {
				send(w, http.StatusForbidden, &problem{Message: refusal.Error(), Next: "`muster token create --role viewer` creates a token for /metrics"})
				return
			}
			next.ServeHTTP(w, r)
		case r.TLS == nil && console.ServesPage(r) && r.Host != "":
			// Redirect a user who typed the address into a browser to HTTPS.
			http.Redirect(w, r, "https://"+r.Host+r.URL.RequestURI(), http.StatusFound) //nolint:gosec // redirects to the host that the browser requested
		case r.TLS == nil:
			send(w, http.StatusForbidden, cmp.Or(wrongPort(r, writeAddress), &problem{Message: "use https or the unix socket"}))
		case console.Serves(r):
			next.ServeHTTP(w, r)
		case stale != "":
			w.Header().Set("Retry-After", "5")
			send(w, http.StatusServiceUnavailable, &problem{
				Message: "cannot verify that the token has not been revoked: " + stale,
				Next:    "`muster cluster status` on another node shows the cause",
			})
		default:
			has, c, why := identify(node.State(), r, now())
			switch {
			case has == noRole:
				w.Header().Set("WWW-Authenticate", `Bearer realm="muster"`)
				send(w, http.StatusUnauthorized, cmp.Or(wrongPort(r, writeAddress), &problem{
					Message: why,
					Next:    "send Authorization: Bearer TOKEN; `muster token create --role viewer|operator|admin` creates a token",
				}))
			case has < need:
				send(w, http.StatusForbidden, &problem{
					Message: "the token's role is " + has.String() + ", this needs " + need.String(),
					Next:    "create a token with `muster token create --role " + need.String() + "` on a node, or as an admin",
				})
			default:
				serveAs(w, withRecheck(r, node, now), next, c)
			}
		}
	})
}

// metricsClient describes a client of /metrics that may need no token. Before cluster version 11, a valid token keeps
// the status from predicting its refusal.
func metricsClient(node Authority, r *http.Request, now time.Time) trust.Client {
	client := trust.ClientOf(r)
	has, _, _ := identify(node.State(), r, now)
	client.Credential = client.TLS && has >= viewer
	return client
}

// healthCaller identifies the client of a health check, which is never refused.
func healthCaller(node Authority, guard *trust.Guard, r *http.Request, now time.Time) caller {
	c := callerOf(r)
	if guard.Allows(trust.ClientOf(r)) {
		c.role = monitor
	} else if r.TLS != nil && node.Stale() == "" {
		c.role, _, _ = identify(node.State(), r, now)
	}
	return c
}

// MayMonitor reports whether the client of a health check may learn the names of nodes, directories and tenants.
func MayMonitor(r *http.Request) bool { return callerOf(r).role >= monitor }

// withRecheck makes a request's changes depend on its token being valid in the cluster's current state.
func withRecheck(r *http.Request, node Authority, now func() time.Time) *http.Request {
	return r.WithContext(cluster.WithRecheck(r.Context(), func() error {
		if has, _, why := identify(node.State(), r, now()); has == noRole {
			return &problem{code: http.StatusUnauthorized, Message: why, Next: "use another token"}
		}
		return nil
	}))
}

// wrongPort returns the error for a request with a tenant token, and nil for other requests. It does not verify the
// token, and therefore names no host.
func wrongPort(r *http.Request, writeAddress func() string) *problem {
	token, _ := bearer(r)
	_, password, _ := r.BasicAuth()
	if !pki.IsTenantToken(token) && !pki.IsTenantToken(password) {
		return nil
	}
	_, port, _ := net.SplitHostPort(writeAddress()) // all ports are bound before the first request
	return &problem{
		Message: "this is the operator port, but the token is a tenant's: use the write port, " + port + " on this node",
		Next:    "tenants write, query and open their console there; behind a load balancer, use the address to which your senders write",
	}
}

// crossOrigin rejects cross-origin browser requests that change state. This prevents CSRF where a
// client certificate or a proxy authenticates the browser implicitly. Non-browser clients are
// unaffected.
var crossOrigin = http.NewCrossOriginProtection()

func serveAs(w http.ResponseWriter, r *http.Request, next http.Handler, c caller) {
	next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, c)))
}

// isSocket reports whether the request came over a unix socket.
func isSocket(r *http.Request) bool {
	addr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return ok && addr.Network() == "unix"
}

// identify returns the role of the request's token, or the reason why the token is rejected. The
// token is looked up by its SHA-256 hash and then compared in constant time. Only a caller with the
// complete token learns that it has expired.
func identify(st *state.State, r *http.Request, now time.Time) (has role, c caller, why string) {
	text, ok := bearer(r)
	if st == nil || !ok {
		return noRole, caller{}, "no operator token"
	}
	t := st.TokenByHash(pki.Hash(text))
	if t == nil || !pki.Matches(t.GetHash(), text) {
		return noRole, caller{}, "the token is not known: it was revoked, expired long ago, or was copied incompletely"
	}
	if t.GetExpiresMs() != 0 && t.GetExpiresMs() <= now.UnixMilli() {
		return noRole, caller{}, "the token " + t.GetId() + " has expired at " + timeText(t.GetExpiresMs())
	}
	if has = tokenRoles[t.GetRole()]; has == noRole {
		return noRole, caller{}, "the token " + t.GetId() + " is a join token: it only lets a node join"
	}
	return has, caller{actor: has.String() + " token " + t.GetId(), source: r.RemoteAddr, role: has}, ""
}

// bearer returns the bearer token in the Authorization header. Multiple headers are treated as no
// token.
func bearer(r *http.Request) (string, bool) {
	values := r.Header.Values("Authorization")
	if len(values) != 1 {
		return "", false
	}
	scheme, text, _ := strings.Cut(values[0], " ")
	text = strings.TrimSpace(text)
	return text, strings.EqualFold(scheme, "Bearer") && text != ""
}

// healthPaths need no credentials for any method, because HAProxy's httpchk sends OPTIONS.
var healthPaths = map[string]bool{"/-/healthy": true, "/-/ready": true}

// readOnlyPosts are the paths on which POST is read-only. Queries use POST when they are too long
// for a URL.
var readOnlyPosts = map[string]bool{
	"/api/v1/query": true, "/api/v1/query_range": true, "/api/v1/query_exemplars": true, "/api/v1/series": true,
	"/api/v1/labels": true, "/api/v1/read": true, "/api/v1/format_query": true, "/api/v1/parse_query": true,
}

// requiredRole returns the role that a request needs. On unknown paths, GET and HEAD count as reads
// and all other methods as changes.
func requiredRole(r *http.Request) role {
	path := r.URL.Path
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	switch {
	case healthPaths[path]:
		return noRole
	case path == "/metrics" && reads:
		return monitor
	case isBelow(path, "/debug"), isBelow(path, "/api/v1/tokens"), isBelow(path, "/api/v1/certificates"),
		isBelow(path, "/api/v1/snapshot"), isBelow(path, "/api/v1/cluster/init"), isBelow(path, "/api/v1/cluster/join"),
		isBelow(path, "/api/v1/cluster/recover"), isBelow(path, "/api/v1/cluster/founder"), isBelow(path, "/api/v1/imports"),
		isBelow(path, "/api/v1/erasures"), isBelow(path, "/api/v1/bucket"):
		return admin
	case reads, r.Method == http.MethodPost && (readOnlyPosts[path] || isTrialPath(path)):
		return viewer
	default:
		return operator
	}
}

// isTrialPath reports whether a URL path previews a ring change or relabelling rules, both of which
// are read-only. It checks the position of each path segment, because a ring may itself be named
// "plan".
func isTrialPath(path string) bool {
	rest, _ := strings.CutPrefix(path, "/api/v1/")
	kind, rest, _ := strings.Cut(rest, "/")
	name, last, _ := strings.Cut(rest, "/")
	return name != "" && (kind == "rings" && last == "plan" || kind == "tenants" && last == "relabel")
}

func isBelow(path, root string) bool {
	rest, ok := strings.CutPrefix(path, root)
	return ok && (rest == "" || rest[0] == '/')
}
