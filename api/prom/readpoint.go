package prom

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cluster/timing"
)

// readPoint asks, while a query runs, for the revision at which its answer must be checked. A
// node that has not learned of a change would otherwise call an answer complete that lacks
// what the new owners of a slot have stored.
type readPoint struct {
	ask    func(ctx context.Context) (uint64, error)
	now    func() time.Time
	timing timing.Timing
	failed atomic.Pointer[readPointFailure]
}

// readPointFailure is the result of all queries until a leader is asked again.
type readPointFailure struct {
	err   error
	until time.Time
}

const (
	// readPointTimeout is longer than an election, which takes about five seconds. A query
	// waits for the new leader instead of being incomplete.
	readPointTimeout = 10 * time.Second
	readPointPause   = 2 * time.Second // without a leader, not every query should wait
)

// readPointResult is the revision at which a query is checked.
type readPointResult struct {
	revision uint64
	err      error // why no leader has confirmed it
}

// request returns a channel that receives the result.
func (p *readPoint) request(ctx context.Context) <-chan readPointResult {
	out := make(chan readPointResult, 1)
	failed := p.failed.Load()
	switch {
	case p.ask == nil:
		out <- readPointResult{}
		return out
	case failed != nil && p.now().Before(failed.until):
		out <- readPointResult{err: failed.err}
		return out
	}
	go func() {
		// The deadline of the query cancels the wait, but does not count as a failure
		// of the leader.
		waiting, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.timing.Stretch(readPointTimeout))
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		rev, err := p.ask(waiting)
		if err != nil && !errors.Is(waiting.Err(), context.Canceled) {
			p.failed.Store(&readPointFailure{err, p.now().Add(readPointPause)})
		}
		out <- readPointResult{rev, err}
	}()
	return out
}
