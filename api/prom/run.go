package prom

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// execution holds the state that all attempts to answer one request share.
type execution struct {
	api      *API
	scope    scope
	endpoint endpoint
	request  *http.Request
	listed   *runningQuery // entry in the list of running queries; may be nil
	leave    func()        // frees the execution's place at the concurrency gate; nil while it has none
	// stepMatters is true if a larger step would have saved much of the last failed attempt's memory.
	stepMatters bool
	// reduce is query.reduce for the next attempt, and canReduce is query.canReduce of the last failed attempt.
	reduce, canReduce bool
	// withoutSummaries is query.withoutSummaries for the next attempt, and usedSummaries describes the last failed attempt.
	withoutSummaries, usedSummaries bool
	pieceLength                     pieceLength
}

// Range of the backoff before a query asks a member again that had no memory for it.
const minMemberBackoff, maxMemberBackoff = 50 * time.Millisecond, 2 * time.Second

// run computes the response and checks whether it is complete. It runs the query again if it needs a slow member, if other
// reads kept a member from responding, if slots or tenants moved in the meantime, or if replicas have
// conflicting values for a timestamp. The last argument is the query's entry in the list of running
// queries, and may be nil.
func (a *API) run(ctx context.Context, s scope, e endpoint, r *http.Request, listed *runningQuery) (*response, completeness, error) {
	x := &execution{api: a, scope: s, endpoint: e, request: r, listed: listed}
	defer x.leaveGate()
	awaited := a.cfg.Awaited
	for retried, mode, backoff := false, dedup.DetectDisputes, minMemberBackoff; ; {
		out, v, err := x.runWithMemory(read.SkipSlow(ctx, awaited), mode)
		switch {
		case err != nil && mode == dedup.CountVotes && ctx.Err() == nil: // the rerun that resolves conflicting values by majority reads more data, and may have exceeded a limit
			mode = dedup.SkipVotes
			continue
		case err != nil:
			return out, v, err
		case v.memberSkipped && (v.isUncertain() || v.disputed):
			awaited = nil
		case v.memberBusy && v.isUncertain() && hasTime(ctx, 2*backoff):
			out.close()
			x.pause(ctx, backoff)
			backoff = min(2*backoff, maxMemberBackoff)
			continue
		case v.outdated && !retried:
			retried = true
		case v.disputed && mode == dedup.DetectDisputes:
			mode = dedup.CountVotes
		default:
			if out.checked != nil {
				out.checked(v)
				out.checked = nil // it refers to memory that is not charged
			}
			out.account.Trim()
			return out, v, nil
		}
		out.close()
	}
}

// isUncertain reports whether the response of another member could improve the result.
func (v completeness) isUncertain() bool {
	return len(v.missing) > 0 || len(v.powerCuts) > 0 || v.undecided
}

func isSkipped(err error) bool { return errors.Is(err, read.ErrSkipped) }

// runWithMemory computes the response. While other reads leave too little memory, it discards the
// attempt, waits for a reservation, and starts again. Memory is charged before the evaluation, so
// usually only the selection of series is repeated. An instant aggregation that does not fit even alone
// runs again with reduced series, which costs more because every replica sends all of its chunks.
func (x *execution) runWithMemory(ctx context.Context, mode dedup.VoteMode) (*response, completeness, error) {
	memory := x.api.cfg.Memory
	for account := memory.OpenQuery(x.scope.tenant); ; {
		out, v, err := x.runOnce(ctx, account, mode)
		if err == nil {
			return out, v, nil
		}
		if errors.Is(err, budget.ErrMemory) && x.usedSummaries {
			x.withoutSummaries = true
			account.Close()
			account = memory.OpenQuery(x.scope.tenant)
			continue
		}
		account, err = x.awaitMemory(ctx, account, err)
		switch {
		case exceedsMemory(err) && x.canReduce:
			x.reduce = true
			account = memory.OpenQuery(x.scope.tenant)
		case x.pieceLength.halve(err): // the wait for memory has shown that the piece cannot fit
			account = memory.OpenQuery(x.scope.tenant)
		case err != nil:
			return nil, v, x.withAdvice(err)
		}
	}
}

// awaitMemory closes the account of a failed attempt. If other reads caused the failure, it waits for
// a new account with a reservation. Otherwise it returns the failure.
func (x *execution) awaitMemory(ctx context.Context, failed *budget.Account, failure error) (*budget.Account, error) {
	if !errors.Is(failure, budget.ErrBusy) || ctx.Err() != nil {
		failed.Close()
		return nil, failure
	}
	x.leaveGate()
	x.listed.setAdmitted(false)
	account, err := x.api.cfg.Memory.Wait(ctx, failed)
	if err != nil && !errors.Is(err, budget.ErrMemory) {
		return nil, fmt.Errorf("wait for other queries to free memory: %w", err)
	}
	return account, err
}

// exceedsMemory reports whether err means that the query does not fit even alone.
func exceedsMemory(err error) bool {
	return errors.Is(err, budget.ErrMemory) && !errors.Is(err, budget.ErrBusy)
}

const cardinalityAdvice = "; to find the largest metrics and labels, use the cardinality report: /api/v1/status/tsdb or `muster tenant usage`"

// withAdvice adds the cardinality report to a memory error, and the reason why a range query has not run in pieces. It
// removes the advice to use a larger step, unless the step matters.
func (x *execution) withAdvice(err error) error {
	if !exceedsSize(err) {
		return err
	}
	text := apiErrorOf(err).Error()
	if exceedsMemory(err) {
		text += cardinalityAdvice
		if !x.stepMatters {
			text = strings.Replace(text, budget.Advice, "ask for a shorter range or fewer series", 1)
		}
	}
	if obstacle := x.pieceLength.obstacle; obstacle != "" {
		text += "; the query cannot run in shorter pieces because of " + obstacle
	}
	return tooLarge(errors.New(text))
}

// runOnce computes the response once. It concurrently requests the control state revision against
// which the result must be checked. If it succeeds, the response owns the account.
func (x *execution) runOnce(ctx context.Context, account *budget.Account, mode dedup.VoteMode) (*response, completeness, error) {
	if err := x.enterGate(ctx); err != nil {
		x.usedSummaries = false
		return nil, completeness{}, err
	}
	a, e := x.api, x.endpoint
	readCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var read <-chan readPointResult
	if x.scope.forRule {
		read = new(readPoint).request(readCtx)
	} else if !e.local {
		read = a.readPoint.request(readCtx)
	}
	q := a.newQuery(x.scope, account)
	q.votes.Mode = mode
	q.reduce = x.reduce
	q.withoutSummaries = x.withoutSummaries
	q.pieceLength = &x.pieceLength
	x.listed.setAccount(account)
	out, err := e.handler(a, ctx, q, x.request)
	x.listed.noteSeries(q.selected.Load())
	if err != nil {
		x.stepMatters = q.stepBytes > account.Charged()/4
		x.canReduce = q.canReduce
		x.usedSummaries = q.summaries.used
		cancel()
		if read != nil {
			<-read
		}
		return nil, completeness{}, err
	}
	out.account = account
	if e.local {
		return out, completeness{}, nil
	}
	a.addRetentionInfo(q, out)
	return out, q.checkComplete(ctx, <-read), nil
}

// enterGate waits until the concurrency limit lets the query run, unless it is already running.
func (x *execution) enterGate(ctx context.Context) (err error) {
	if x.leave != nil || x.scope.forRule {
		return nil
	}
	if x.leave, err = x.api.gate.Start(ctx, x.scope.tenant); err != nil {
		return fmt.Errorf("wait for other queries to finish: %w", err)
	}
	x.listed.setAdmitted(true)
	return nil
}

// leaveGate lets another query run in this query's place.
func (x *execution) leaveGate() {
	if x.leave != nil {
		x.leave()
		x.leave = nil
	}
}

// pause waits for a random time of up to the backoff, and lets other queries run meanwhile.
func (x *execution) pause(ctx context.Context, backoff time.Duration) {
	x.leaveGate()
	x.listed.setAdmitted(false)
	timer := time.NewTimer(backoff/2 + rand.N(backoff/2))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// hasTime reports whether the context's deadline is more than d away.
func hasTime(ctx context.Context, d time.Duration) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) > d
}
