package tenancy

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// refusal is the error response to a request that is not authenticated or not allowed.
type refusal struct {
	code    int
	message string
	tenant  string // name of the tenant, set only if it is suspended, or if its token lacks the access or has ended
	// ended is the request's token if it has expired or was revoked.
	ended *clusterpb.TenantToken
	// final is true if the request itself is invalid, so that no newer control state
	// would accept it.
	final bool
	cause cause.Code
	// named and covered are set with cause.TenantNotCovered: the tenant in the header, and the credential's tenants.
	named, covered string
}

// refuse returns an error response that is based on the control state, so the state must be
// confirmed as current before it is sent.
func refuse(code int, format string, args ...any) *refusal {
	return &refusal{code: code, message: fmt.Sprintf(format, args...), cause: cause.Other}
}

// because sets the refusal's cause.
func (r *refusal) because(c cause.Code) *refusal {
	r.cause = c
	return r
}

// notCovered records that the tenant header names a tenant that the credential does not cover. Both texts are quoted or
// listed as in the message.
func (r *refusal) notCovered(named, covered string) *refusal {
	r.named = named
	r.covered = covered
	return r.because(cause.TenantNotCovered)
}

// asFinal marks the refusal as independent of the control state, so that it is sent without
// checking with the leader.
func (r *refusal) asFinal() *refusal { return r.finalUnless(false) }

// finalUnless marks the refusal as independent of the control state, so that it is sent without
// checking with the leader. It does not if mayChange is true, which means that a newer control state
// could accept the request.
func (r *refusal) finalUnless(mayChange bool) *refusal {
	r.final = !mayChange
	return r
}

// ofEnded attributes the refusal to a tenant's expired or revoked token.
func (r *refusal) ofEnded(tenant string, token *clusterpb.TenantToken) *refusal {
	r.tenant = tenant
	r.ended = token
	return r
}

func (r *refusal) Error() string { return r.message }

// writeHeader writes the status and the headers that clients act on.
func (r *refusal) writeHeader(w http.ResponseWriter, req *http.Request, contentType string) {
	h := w.Header()
	switch r.code {
	case http.StatusUnauthorized:
		h.Add("WWW-Authenticate", `Bearer realm="muster"`)
		if req.Header.Get(consoleHeader) == "" { // a browser would cover the console with its password dialog
			h.Add("WWW-Authenticate", `Basic realm="muster", charset="UTF-8"`)
		}
	case http.StatusServiceUnavailable:
		h.Set("Retry-After", "5")
		h.Set("Connection", "close") // make the client reconnect, because another node may have a newer control state
	}
	cause.Set{r.cause}.Write(h)
	h.Set("Content-Type", contentType)
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(r.code)
}

func writeText(w http.ResponseWriter, req *http.Request, r *refusal) {
	r.writeHeader(w, req, "text/plain; charset=utf-8")
	_, _ = fmt.Fprintln(w, r.message) //nolint:gosec // plain text, not sniffed; the client may be gone.
}

func writeJSON(w http.ResponseWriter, req *http.Request, r *refusal) {
	kind := "forbidden"
	switch r.code {
	case http.StatusBadRequest:
		kind = "bad_data"
	case http.StatusUnauthorized:
		kind = "unauthorized"
	case http.StatusServiceUnavailable:
		kind = "unavailable"
	}
	r.writeHeader(w, req, "application/json")
	body := map[string]string{"status": "error", "errorType": kind, "error": r.message}
	if r.cause == cause.TenantNotCovered {
		body["namedTenant"] = r.named
		body["coveredTenants"] = r.covered
	}
	_ = json.NewEncoder(w).Encode(body)
}

var statusCodes = map[int]codes.Code{
	http.StatusBadRequest: codes.InvalidArgument, http.StatusUnauthorized: codes.Unauthenticated,
	http.StatusForbidden: codes.PermissionDenied, http.StatusServiceUnavailable: codes.Unavailable,
}

// writeStatus writes a google.rpc.Status in the encoding of the request.
func writeStatus(w http.ResponseWriter, req *http.Request, r *refusal) {
	s := status.New(statusCodes[r.code], r.message).Proto()
	media, encode := "application/x-protobuf", proto.Marshal
	if strings.HasPrefix(req.Header.Get("Content-Type"), "application/json") {
		media, encode = "application/json", protojson.Marshal
	}
	body, _ := encode(s) // encoding cannot fail, because the message is valid UTF-8
	r.writeHeader(w, req, media)
	_, _ = w.Write(body)
}
