package prom

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// execution holds the state that all attempts to answer one request share.
type execution struct {
	api      *API
	scope    scope
	endpoint endpoint
	request  *http.Request
	listed   *runningQuery // entry in the list of running queries; may be nil
	leave    func()        // frees the execution's place at the concurrency gate; nil while it has none
}

// run computes the response and checks whether it is complete, in as many attempts as strategy.next asks for. The last
// argument is the query's entry in the list of running queries, and may be nil.
func (a *API) run(ctx context.Context, s scope, e endpoint, r *http.Request, listed *runningQuery) (*response, completeness, error) {
	if why := a.cfg.State().HoldReason(); why != "" {
		return nil, completeness{}, apiError{http.StatusServiceUnavailable, "unavailable", errors.New(why)}
	}
	x := &execution{api: a, scope: s, endpoint: e, request: r, listed: listed}
	defer x.leaveGate()
	var plan strategy
	account := a.cfg.Memory.OpenQuery(s.tenant)
	for {
		out, o := x.attempt(ctx, plan, account)
		next, action := plan.next(o.at(ctx))
		if action == retryWithReserve {
			if account, o.err = x.awaitMemory(ctx, account); o.err == nil {
				plan = next
				continue
			}
			next, action = plan.next(o.at(ctx))
		}
		if action == finish && o.err == nil {
			out.accept(o.completeness)
			return out, o.completeness, nil
		}
		if out != nil {
			out.close()
		}
		account.Close()
		if action == finish {
			return nil, completeness{}, o.errorWithAdvice()
		}
		if action == retryAfterPause {
			x.pause(ctx, next.backoff)
		}
		plan = next
		account = a.cfg.Memory.OpenQuery(s.tenant)
	}
}

// at returns the outcome with the present state of the request's context.
func (o outcome) at(ctx context.Context) outcome {
	o.ended = ctx.Err() != nil
	if deadline, ok := ctx.Deadline(); ok {
		o.timeLeft = time.Until(deadline)
	}
	return o
}

// isUncertain reports whether the response of another member could improve the result.
func (v completeness) isUncertain() bool {
	return len(v.missing) > 0 || len(v.powerCuts) > 0 || v.undecided
}

func isSkipped(err error) bool { return errors.Is(err, read.ErrSkipped) }

// awaitMemory closes the account of a failed attempt, and waits for a new account with a reservation.
func (x *execution) awaitMemory(ctx context.Context, failed *budget.Account) (*budget.Account, error) {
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

// errorWithAdvice adds the cardinality report to a memory error, and the reason why a range query has not run in pieces.
// It advises a larger step only if the step matters.
func (o outcome) errorWithAdvice() error {
	if !exceedsSize(o.err) {
		return o.err
	}
	var err error = apiErrorOf(o.err)
	if !o.stepMatters {
		err = budget.Advise(err, "ask for a shorter range or fewer series")
	}
	text := err.Error()
	if exceedsMemory(err) {
		text += cardinalityAdvice
	}
	if obstacle := o.pieces.obstacle; obstacle != "" {
		text += "; the query cannot run in shorter pieces because of " + obstacle
	}
	return tooLarge(errors.New(text))
}

// attempt computes the response once. It concurrently requests the control state revision against
// which the result must be checked. If it succeeds, the response owns the account.
func (x *execution) attempt(ctx context.Context, plan strategy, account *budget.Account) (*response, outcome) {
	a, e := x.api, x.endpoint
	if err := x.enterGate(ctx); err != nil {
		return nil, outcome{err: err, pieces: pieceLength{limit: plan.pieceLimit}}
	}
	awaited := a.cfg.Awaited
	if plan.awaitsSlow {
		awaited = nil
	}
	ctx = read.SkipSlow(ctx, awaited)
	readCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var point <-chan readPointResult
	if x.scope.forRule {
		point = new(readPoint).request(readCtx)
	} else if !e.local {
		point = a.readPoint.request(readCtx)
	}
	q := a.newQuery(x.scope, plan, account)
	x.listed.setAccount(account)
	out, err := e.handler(a, ctx, q, x.request)
	x.listed.noteSeries(q.selected.Load())
	o := q.outcome(err)
	if err != nil {
		cancel()
		if point != nil {
			<-point
		}
		return nil, o
	}
	out.account = account
	if !e.local {
		a.addRetentionInfo(q, out)
		o.completeness = q.checkComplete(ctx, <-point)
	}
	return out, o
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
