package ingest

import (
	"errors"
	"net/http"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/gate"
	"github.com/muster-metrics/muster/ingest/rate"
	"github.com/muster-metrics/muster/ingest/wire"
)

// nodeUnready is an error that gives the reason why this node refuses writes (503). Other nodes may
// accept them.
type nodeUnready string

func (n nodeUnready) Error() string { return "not ready: " + string(n) }

// concernsNode reports whether a write was refused because of this node's own state. The response
// then closes the connection, because a sender behind a TCP load balancer would otherwise stay on
// this node.
func concernsNode(err error) bool {
	var unready nodeUnready
	return errors.As(err, &unready) || errors.Is(err, gate.ErrOverloaded) || errors.Is(err, gate.ErrThrottled)
}

// retryAfter is the default value of the Retry-After header, in seconds.
const retryAfter = "1"

// retryAfterOf returns the value of the Retry-After header for an error.
func retryAfterOf(err error) string {
	if e, ok := errors.AsType[*rate.Exceeded](err); ok {
		return e.Seconds()
	}
	if errors.Is(err, gate.ErrThrottled) {
		return account.ThrottledRetryAfter
	}
	return retryAfter
}

// statusOf returns the HTTP status for an error. It is the only place that maps errors to statuses.
func statusOf(err error) int {
	if err == nil {
		return http.StatusNoContent
	}
	var r admit.Error
	var large *wire.TooLarge
	var over *rate.Exceeded
	switch {
	case errors.As(err, &r):
		return r.Status
	case errors.As(err, &large):
		return http.StatusRequestEntityTooLarge
	case errors.As(err, &over):
		return http.StatusTooManyRequests
	case errors.Is(err, wire.ErrFraming):
		return http.StatusBadRequest
	case errors.Is(err, ErrTenantRefused):
		return http.StatusForbidden
	case errors.Is(err, ErrTenantName):
		return http.StatusBadRequest
	default:
		return http.StatusServiceUnavailable
	}
}

// respond sends an HTTP response. The media argument is the content type of the body; "" means
// plain text.
func respond(w http.ResponseWriter, status int, media string, body []byte) {
	h := w.Header()
	switch {
	case !account.Retryable(status):
		h.Del("Retry-After")
	case h.Get("Retry-After") == "":
		h.Set("Retry-After", retryAfter)
	}
	switch {
	case media != "":
		h.Set("Content-Type", media)
	case len(body) > 0:
		h.Set("Content-Type", "text/plain; charset=utf-8")
		h.Set("X-Content-Type-Options", "nosniff")
	}
	w.WriteHeader(status)
	_, _ = w.Write(body) //nolint:gosec // never rendered as HTML; an error means that the sender has disconnected
}
