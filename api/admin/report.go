package admin

import (
	"net/http"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A Handler serves a route that another package implements. It returns a response body to send as JSON, or an
// error such as those built by BadInput (400) and Missing (404).
type Handler func(r *http.Request) (any, error)

// A Report is a Handler that aggregates measurements from the members.
type Report = Handler

// reportRoutes are the HTTP routes whose handlers are supplied in Config.Reports. Unlike other
// routes, they need measurements from the members in addition to the control state.
var reportRoutes = []string{
	"GET /api/v1/history",
	"GET /api/v1/usage",
	"GET /api/v1/tenants/{id}/usage",
	"GET /api/v1/tenants/{id}/metrics",
	"GET /api/v1/queries",
	"DELETE /api/v1/queries/{id}",
	"GET /api/v1/senders",
	"GET /api/v1/tenants/{id}/refusals",
	"POST /api/v1/tenants/{id}/relabel",
	"GET /api/v1/blocks",
	"GET /api/v1/differences",
}

// bucketRoutes are the routes whose handlers are supplied in Config.Bucket.
var bucketRoutes = []string{
	"GET /api/v1/imports/{id}",
	"POST /api/v1/imports/{id}",
	ImportBlockRoute,
	"GET /api/v1/imports",
	"POST /api/v1/imports/{id}/runs",
	UndoImportRoute,
	TakeOverRoute,
	LostBlocksRoute,
	WithdrawLossRoute,
	"GET /api/v1/erasures",
	"POST /api/v1/erasures/{id}",
}

// Decode reads a request's JSON body strictly.
func Decode(r *http.Request, v any) error { return decode(r, v) }

// CommandOf returns an empty command in the name of a request's sender.
func CommandOf(r *http.Request) *clusterpb.Command {
	c := callerOf(r)
	return &clusterpb.Command{Actor: c.actor, Source: c.source}
}

// BadInput returns a 400 error for an invalid parameter or field.
func BadInput(field, format string, args ...any) error { return bad(field, format, args...) }

// Missing returns a 404 error for an object that does not exist.
func Missing(format string, args ...any) error { return notFound(format, args...) }

// LimitOf parses the `limit` parameter of a list request: 1 to 1000, default 100.
func LimitOf(r *http.Request) (limit int, err error) {
	_, limit, err = pageOf(r)
	return limit, err
}

// reportAPI serves the endpoints that other packages implement.
type reportAPI struct{ *api }

func (a *reportAPI) routes() map[string]http.Handler {
	routes := map[string]http.Handler{}
	for _, pattern := range reportRoutes {
		routes[pattern] = a.serve(pattern, a.cfg.Reports[pattern])
	}
	for _, pattern := range bucketRoutes {
		routes[pattern] = a.serve(pattern, a.cfg.Bucket[pattern])
	}
	return routes
}

func (a *reportAPI) serve(pattern string, answer Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if answer == nil {
			a.fail(w, r, notFound("this node does not serve %s", pattern))
			return
		}
		body, err := answer(r)
		if err != nil {
			a.fail(w, r, err)
			return
		}
		send(w, http.StatusOK, body)
	})
}

// MissingFrom is Missing for an object that the given command lists.
func MissingFrom(list, format string, args ...any) error {
	p := notFound(format, args...)
	p.Next = "`" + list + "` shows what exists"
	return p
}
