package prom

import (
	"errors"
	"net/http"

	"github.com/muster-metrics/muster/api/budget"
)

// Estimated memory use of a query, in bytes. The values are slightly higher than measured, because
// a query that fails early cannot harm other queries.
const (
	replicaCost = 160 // per series received from a store, excluding labels and chunks
	chunkCost   = 64  // per chunk, excluding its data
	// selectedCost is the cost per series in a selector's result, excluding labels. The meter
	// charges for the points separately.
	selectedCost = 64
	selectCost   = 8 << 10 // per open select on one member
)

// chargeSelects charges the query for n concurrent selects.
func (q *query) chargeSelects(n int) error {
	if n <= 1 {
		return nil
	}
	return q.charge(int64(n) * selectCost * int64(len(q.state.Members())))
}

// tooLarge returns the API error for a query that exceeds a limit.
func tooLarge(err error) apiError { return apiError{http.StatusUnprocessableEntity, "execution", err} }

// charge reserves n bytes that the query is about to use, and fails the query if the memory is not
// available.
func (q *query) charge(n int64) error {
	err := q.account.Charge(n)
	if err != nil {
		q.fail(err)
	}
	return err
}

// chargeRead charges for n bytes received from a store, and fails the query if it has read more
// than MaxBytes in total.
func (q *query) chargeRead(n int64) error {
	if q.bytes.Add(n) > q.api.cfg.MaxBytes {
		q.fail(errTooManyBytes)
		return errTooManyBytes
	}
	return q.charge(n)
}

// isOwnLimit reports whether err means that the query exceeded a limit, as opposed to a member
// failing.
func isOwnLimit(err error) bool {
	return errors.Is(err, errTooManyBytes) || errors.Is(err, budget.ErrMemory)
}
