package prom

import (
	"errors"
	"time"

	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// Range of the backoff before a query asks a member again that had no memory for it.
const minMemberBackoff, maxMemberBackoff = 50 * time.Millisecond, 2 * time.Second

// strategy describes how one attempt answers a request. The first attempt has the zero value.
type strategy struct {
	votes            dedup.VoteMode
	awaitsSlow       bool          // whether it waits for slow members
	refreshed        bool          // whether it has been repeated because slots or tenants moved
	backoff          time.Duration // the last pause for a member without memory, or 0
	withoutSummaries bool          // whether range functions read all samples, unless a fold aggregates them
	reduce           bool          // whether aggregations get reduced series; see reducer
	pieceLimit       int           // the most steps of a range query that it evaluates at once, or 0 for all
}

// outcome has the facts about an attempt that decide the next step.
type outcome struct {
	err          error
	completeness completeness  // set if err is nil
	ended        bool          // whether the request was canceled or has timed out
	timeLeft     time.Duration // until the request's deadline; 0 if it has none
	pieces       pieceLength   // as the attempt has left it

	usedSummaries bool // whether summaries or other results of range functions have taken memory
	canReduce     bool // whether reduced series would need less memory
	stepMatters   bool // whether a larger step would have saved much of the memory
}

// action is the step that follows an attempt.
type action int

const (
	finish           action = iota // return the attempt's response or error
	retryNow                       // run the next attempt
	retryAfterPause                // first wait for the next strategy's backoff
	retryWithReserve               // first wait until other reads have freed memory; a failed wait is the next outcome
)

// next returns the strategy of the next attempt, and whether and when that attempt starts.
func (s strategy) next(o outcome) (strategy, action) {
	s.pieceLimit = o.pieces.limit
	if o.err != nil {
		return s.afterFailure(o)
	}
	return s.afterResponse(o)
}

func (s strategy) afterFailure(o outcome) (strategy, action) {
	switch {
	case errors.Is(o.err, budget.ErrMemory) && o.usedSummaries:
		s.withoutSummaries = true
	case errors.Is(o.err, budget.ErrBusy) && !o.ended:
		// Memory is charged before the evaluation, so usually only the selection of series is repeated.
		return s, retryWithReserve
	case exceedsMemory(o.err) && o.canReduce:
		s.reduce = true // this costs more, because every replica sends all of its chunks
	case o.pieces.halve(o.err):
		s.pieceLimit = o.pieces.limit
	case s.votes == dedup.CountVotes && !o.ended:
		s.votes = dedup.SkipVotes // counting votes reads more data, and may have exceeded a limit
	default:
		return s, finish
	}
	return s, retryNow
}

func (s strategy) afterResponse(o outcome) (strategy, action) {
	v := o.completeness
	backoff := min(max(2*s.backoff, minMemberBackoff), maxMemberBackoff)
	switch {
	case v.memberSkipped && (v.isUncertain() || v.disputed):
		s.awaitsSlow = true
	case v.memberBusy && v.isUncertain() && o.timeLeft > 2*backoff:
		s.backoff = backoff
		return s, retryAfterPause
	case v.outdated && !s.refreshed:
		s.refreshed = true
	case v.disputed && s.votes == dedup.DetectDisputes:
		s.votes = dedup.CountVotes
	default:
		return s, finish
	}
	return s, retryNow
}
