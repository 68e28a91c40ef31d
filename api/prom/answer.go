package prom

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// response holds the data of a successful API response, and the resources to release after it has
// been sent.
type response struct {
	data            any
	warnings, infos []string
	bucketUnread    bool   // see cause.BucketUnread
	stamp           string // see rangeStamp; sent only with a complete response
	release         func() // frees the memory behind the data field; may be nil
	account         *budget.Account
	work            rangeWork
	checked         func(completeness) // called if no further attempt follows; may be nil
}

// accept tells the response that no further attempt follows.
func (a *response) accept(v completeness) {
	if a.checked != nil {
		a.checked(v)
		a.checked = nil // it refers to memory that is not charged
	}
	a.account.Trim()
}

func (a *response) close() {
	if a.release != nil {
		a.release()
	}
	a.account.Close()
}

// apiError is an error with an HTTP status code and a Prometheus API error type.
type apiError struct {
	status int
	kind   string
	err    error
}

func (f apiError) Error() string { return f.err.Error() }
func (f apiError) Unwrap() error { return f.err }

// badParam returns the API error for a request parameter that cannot be parsed.
func badParam(param string, err error) error {
	if errors.Is(err, budget.ErrMemory) {
		return tooLarge(err)
	}
	return apiError{http.StatusBadRequest, "bad_data", fmt.Errorf("invalid parameter %q: %w", param, err)}
}

// statusClosed is the status that nginx logs for a client that closed the connection.
const statusClosed = 499

// apiErrorOf maps any error to an HTTP status and a Prometheus error type. All such mapping happens
// here.
func apiErrorOf(err error) apiError {
	var (
		many     promql.ErrTooManySamples
		f        apiError
		canceled promql.ErrQueryCanceled
		timeout  promql.ErrQueryTimeout
		storage  promql.ErrStorage
	)
	switch {
	case errors.As(err, &f):
		return f
	case errors.As(err, &many):
		return tooLarge(fmt.Errorf("%w: ask for a shorter range, a larger step or fewer series, or see the setting query_samples and the node's --memory-budget", err))
	case errors.As(err, &timeout), errors.Is(err, context.DeadlineExceeded):
		return apiError{http.StatusServiceUnavailable, "timeout", err}
	case errors.As(err, &canceled), errors.Is(err, context.Canceled):
		return apiError{statusClosed, "canceled", err}
	case errors.As(err, &storage):
		return apiError{http.StatusInternalServerError, "internal", err}
	default:
		return tooLarge(err)
	}
}

func (a *API) writeError(w http.ResponseWriter, endpoint string, err error) {
	f := apiErrorOf(err)
	a.metrics.errors.WithLabelValues(endpoint, f.kind).Inc()
	sendError(w, f)
}

func sendError(w http.ResponseWriter, f apiError) {
	w.Header().Set("Content-Type", "application/json")
	cause.Of(f).Write(w.Header())
	w.WriteHeader(f.status)
	_ = json.NewEncoder(w).Encode(map[string]string{"status": "error", "errorType": f.kind, "error": f.Error()}) // ignore write errors: the client may have disconnected
}
