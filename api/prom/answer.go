package prom

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/api/budget"
)

// answer is the data of a successful answer, and what is freed after it was sent.
type answer struct {
	data            any
	warnings, infos []string
	done            func() // frees the data; may be nil
	account         *budget.Account
}

func (a *answer) close() {
	if a.done != nil {
		a.done()
	}
	a.account.Close()
}

// apiError is an error with its HTTP status and its type in Prometheus' API.
type apiError struct {
	status int
	kind   string
	err    error
}

func (f apiError) Error() string { return f.err.Error() }
func (f apiError) Unwrap() error { return f.err }

// badParam is the error of a parameter that cannot be parsed.
func badParam(param string, err error) error {
	if errors.Is(err, budget.ErrMemory) {
		return tooLarge(err)
	}
	return apiError{http.StatusBadRequest, "bad_data", fmt.Errorf("invalid parameter %q: %w", param, err)}
}

// statusClosed is the status that nginx logs for a client that closed the connection.
const statusClosed = 499

// apiErrorOf is the one place that maps errors to answers.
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
		return apiError{http.StatusUnprocessableEntity, "execution", err}
	}
}

func (a *API) writeError(w http.ResponseWriter, endpoint string, err error) {
	f := apiErrorOf(err)
	a.metrics.errors.WithLabelValues(endpoint, f.kind).Inc()
	sendError(w, f)
}

func sendError(w http.ResponseWriter, f apiError) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(f.status)
	_ = json.NewEncoder(w).Encode(map[string]string{"status": "error", "errorType": f.kind, "error": f.Error()}) // the client may be gone
}
