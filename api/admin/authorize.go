package admin

import (
	"context"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/console"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// role is what a caller of the operator door may do. A higher role includes the lower ones.
type role int

const (
	noRole   role = iota // may only do what needs no credential
	viewer               // reads
	operator             // changes
	admin                // tokens, certificates, snapshots, profiles
)

func (r role) String() string { return [...]string{"nobody", "viewer", "operator", "admin"}[r] }

var tokenRoles = map[clusterpb.TokenRole]role{
	clusterpb.TokenRole_ROLE_VIEWER:   viewer,
	clusterpb.TokenRole_ROLE_OPERATOR: operator,
	clusterpb.TokenRole_ROLE_ADMIN:    admin,
}

// caller is who sent the request, as events show it, and what they may do.
type caller struct {
	actor, source string
	role          role
}

type callerKey struct{}

// CallerName is who sent the request, as events show it.
func CallerName(r *http.Request) string { return callerOf(r).actor }

func callerOf(r *http.Request) caller {
	if c, ok := r.Context().Value(callerKey{}).(caller); ok {
		return c
	}
	return caller{actor: "unknown", source: r.RemoteAddr}
}

// Authorize protects the operator door. Requests over the unix socket may do everything. Plain
// HTTP serves only metrics and health. Over TLS, everything else but the console's files, which
// hold no data, needs the bearer token of a sufficient role. Pages of other origins can change
// nothing.
func Authorize(state func() *state.State, now func() time.Time, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		need := requiredRole(r)
		switch {
		case need > viewer && foreignPages.Check(r) != nil:
			send(w, http.StatusForbidden, &problem{
				Message: "a browser sends this for a page of another origin, and such pages may change nothing here",
				Next:    "if this is the console behind a proxy, let the proxy pass the Host header on",
			})
		case isSocket(r):
			serveAs(w, r, next, socketCaller(r))
		case need == noRole:
			next.ServeHTTP(w, r)
		case r.TLS == nil && r.URL.Path == "/" && console.Serves(r) && r.Host != "":
			// A person has typed the address into a browser.
			http.Redirect(w, r, "https://"+r.Host+"/", http.StatusFound) //nolint:gosec // the host that the browser has asked
		case r.TLS == nil:
			send(w, http.StatusForbidden, &problem{Message: "use https or the unix socket"})
		case console.Serves(r):
			next.ServeHTTP(w, r)
		default:
			has, c, why := identify(state(), r, now())
			switch {
			case has == noRole:
				w.Header().Set("WWW-Authenticate", `Bearer realm="muster"`)
				send(w, http.StatusUnauthorized, &problem{
					Message: why,
					Next:    "send Authorization: Bearer TOKEN; `muster token create --role viewer|operator|admin` makes one",
				})
			case has < need:
				send(w, http.StatusForbidden, &problem{
					Message: "the token's role is " + has.String() + ", this needs " + need.String(),
					Next:    "make one with `muster token create --role " + need.String() + "` on a node, or as an admin",
				})
			default:
				serveAs(w, r, next, c)
			}
		}
	})
}

// foreignPages refuses changes that a browser sends for a page of another origin. A client
// certificate or a proxy may authenticate the browser without its user's doing. Clients that are
// no browsers pass.
var foreignPages = http.NewCrossOriginProtection()

func serveAs(w http.ResponseWriter, r *http.Request, next http.Handler, c caller) {
	next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, c)))
}

// isSocket reports whether the request came over a unix socket.
func isSocket(r *http.Request) bool {
	addr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return ok && addr.Network() == "unix"
}

// identify finds the role of the request's token, or says why there is none. The token is
// looked up by its SHA-256 and then compared in constant time. Only a caller with the complete
// token learns that it has expired.
func identify(st *state.State, r *http.Request, now time.Time) (has role, c caller, why string) {
	text, ok := bearer(r)
	if st == nil || !ok {
		return noRole, caller{}, "no operator token"
	}
	t := st.TokenByHash(pki.Hash(text))
	if t == nil || !pki.Matches(t.GetHash(), text) {
		return noRole, caller{}, "the token is not known: it was revoked, has expired long ago, or was not copied whole"
	}
	if t.GetExpiresMs() != 0 && t.GetExpiresMs() <= now.UnixMilli() {
		return noRole, caller{}, "the token " + t.GetId() + " has expired at " + timeText(t.GetExpiresMs())
	}
	if has = tokenRoles[t.GetRole()]; has == noRole {
		return noRole, caller{}, "the token " + t.GetId() + " is a join token: it only lets a node join"
	}
	return has, caller{actor: has.String() + " token " + t.GetId(), source: r.RemoteAddr, role: has}, ""
}

// bearer is the token in the Authorization header. Several headers count as none.
func bearer(r *http.Request) (string, bool) {
	values := r.Header.Values("Authorization")
	if len(values) != 1 {
		return "", false
	}
	scheme, text, _ := strings.Cut(values[0], " ")
	text = strings.TrimSpace(text)
	return text, strings.EqualFold(scheme, "Bearer") && text != ""
}

// healthPaths need no credential, whatever the method: haproxy's httpchk sends OPTIONS.
var healthPaths = map[string]bool{"/-/healthy": true, "/-/ready": true}

// readOnlyPosts are POST requests that change nothing: queries that may be too long for a URL.
var readOnlyPosts = map[string]bool{
	"/api/v1/query": true, "/api/v1/query_range": true, "/api/v1/query_exemplars": true, "/api/v1/series": true,
	"/api/v1/labels": true, "/api/v1/read": true, "/api/v1/format_query": true, "/api/v1/parse_query": true,
}

// requiredRole is the role that a request needs. On unknown paths, GET and HEAD count as
// reading and all other methods as changing.
func requiredRole(r *http.Request) role {
	path := r.URL.Path
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	switch {
	case healthPaths[path], path == "/metrics" && reads:
		return noRole
	case isBelow(path, "/debug"), isBelow(path, "/api/v1/tokens"), isBelow(path, "/api/v1/certificates"),
		isBelow(path, "/api/v1/snapshot"), isBelow(path, "/api/v1/cluster/init"), isBelow(path, "/api/v1/cluster/join"),
		isBelow(path, "/api/v1/cluster/recover"), isBelow(path, "/api/v1/cluster/founder"):
		return admin
	case reads, r.Method == http.MethodPost && (readOnlyPosts[path] || isTrialPath(path)):
		return viewer
	default:
		return operator
	}
}

// isTrialPath reports whether the path is that of a ring's plan, or of a trial of a tenant's
// relabelling rules. They change nothing. A ring may itself be called plan.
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
