package prom

import (
	"errors"
	"net/http"

	"github.com/muster-metrics/muster/api/budget"
)

// Estimates of what a query keeps in memory, in bytes. They are a little higher than measured:
// a query that fails early harms no other.
const (
	replicaCost = 160 // a series as a store sent it, besides its labels and chunks
	chunkCost   = 64  // a chunk, besides its bytes
	// selectedCost is a series in the lists of a selector, besides its labels. The meter charges its points.
	selectedCost = 64
	selectCost   = 8 << 10 // a select that is open on one member
)

// chargeSelects charges n selects that run at once.
func (q *query) chargeSelects(n int) error {
	if n <= 1 {
		return nil
	}
	return q.charge(int64(n) * selectCost * int64(len(q.state.Members())))
}

// tooLarge is the error of a query that exceeds a limit.
func tooLarge(err error) apiError { return apiError{http.StatusUnprocessableEntity, "execution", err} }

// charge adds memory that the query is about to use. If there is none left, the query fails.
func (q *query) charge(n int64) error {
	err := q.account.Charge(n)
	if err != nil {
		q.fail(err)
	}
	return err
}

// read charges n bytes that a store sent. The query fails if it has read more than MaxBytes.
func (q *query) read(n int64) error {
	if q.bytes.Add(n) > q.api.cfg.MaxBytes {
		q.fail(errTooMuch)
		return errTooMuch
	}
	return q.charge(n)
}

// isOwnLimit reports whether an error is a limit of the query, not the failure of a member.
func isOwnLimit(err error) bool {
	return errors.Is(err, errTooMuch) || errors.Is(err, budget.ErrMemory)
}
