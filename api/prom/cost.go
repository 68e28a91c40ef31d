package prom

import (
	"errors"
	"net/http"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// Estimated memory use of a query, in bytes. The values are slightly higher than measured, because
// a query that fails early cannot harm other queries.
const (
	// selectedCost is the memory per series in a selector's result, excluding labels. The memory
	// for the points is reserved separately, by package estimate.
	selectedCost = 64
	selectCost   = 8 << 10 // bytes per open select on one member
)

// selectedSize returns the bytes that a series is charged when it enters a selector's result.
func selectedSize(ls labels.Labels) int64 { return selectedCost + int64(ls.ByteSize()) }

// ChargeSelects reserves the memory that a query needs to run n selects concurrently.
func (q *query) ChargeSelects(n int) error {
	if n <= 1 {
		return nil
	}
	return q.charge(int64(n) * selectCost * int64(len(q.state.Members())))
}

// ChargeEvaluation implements estimate.Query.
func (q *query) ChargeEvaluation(more, stepBytes int64) error {
	q.stepBytes = stepBytes
	return q.charge(more)
}

// CheckTotal implements estimate.Query.
func (q *query) CheckTotal(total, stepBytes int64) error {
	err := q.account.CheckTotal(total)
	if err == nil {
		return nil
	}
	q.stepBytes = 0
	if stepBytes > total/4 { // compare with the total, because the account has only a part of it
		q.stepBytes = stepBytes
	}
	q.Fail(err)
	return q.Failure()
}

// tooLarge returns the API error for a query that exceeds a limit. If other queries are the cause,
// the client may retry.
func tooLarge(err error) apiError {
	if errors.Is(err, budget.ErrBusy) || errors.Is(err, budget.ErrGateFull) {
		return apiError{http.StatusServiceUnavailable, "unavailable", err}
	}
	return apiError{http.StatusUnprocessableEntity, "execution", err}
}

// charge reserves n bytes that the query is about to use, and fails the query if the memory is not
// available.
func (q *query) charge(n int64) error { return q.selectMemory().charge(n) }

// A mergeMemory is charged for the series that a merge receives and keeps.
type mergeMemory struct {
	account *budget.Account
	fail    func(error) // ends the merge, and the reads that feed it
}

// selectMemory makes a lack of memory fail the query.
func (q *query) selectMemory() mergeMemory { return mergeMemory{q.account, q.Fail} }

func (m mergeMemory) charge(n int64) error {
	err := m.account.Charge(n)
	if err != nil {
		m.fail(err)
	}
	return err
}

// isOwnLimit reports whether err means that the query exceeded a limit, as opposed to a member
// failing.
func isOwnLimit(err error) bool { return errors.Is(err, budget.ErrMemory) }

// localMemoryError is a ResourceExhausted error of this node's Reader, which has charged the query's
// own account.
type localMemoryError struct{ status error }

func (e localMemoryError) Error() string { return statusText(e.status) }

func (e localMemoryError) Unwrap() error {
	if budget.IsBusyStatus(e.status) {
		return budget.ErrBusy
	}
	return budget.MemoryErrorOf(e.status)
}
