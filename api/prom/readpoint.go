package prom

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cluster/timing"
)

// readPoint requests from the leader, while a query runs, the control state revision against which
// the result must be checked. Otherwise a node that has not learned of a slot move would report a
// result as complete although it is missing the samples on the slot's new owners.
type readPoint struct {
	fetch  func(ctx context.Context) (uint64, error)
	now    func() time.Time
	timing timing.Timing
	failed atomic.Pointer[readPointFailure]
}

// readPointFailure caches a failure to get the current control state revision from the leader. All
// queries get this error until the leader is tried again.
type readPointFailure struct {
	err   error
	until time.Time
}

const (
	// readPointTimeout is longer than a leader election, which takes about five seconds, so that a
	// query waits for the new leader instead of returning an incomplete result.
	readPointTimeout = 10 * time.Second
	readPointBackoff = 2 * time.Second // how long a failure is cached, so that not every query waits while there is no leader
)

// readPointResult holds the control state revision against which a query result is checked.
type readPointResult struct {
	revision uint64
	err      error // set if no leader confirmed the revision
}

// request asks the leader for the current control state revision in the background, and returns a
// channel that receives the result.
func (p *readPoint) request(ctx context.Context) <-chan readPointResult {
	out := make(chan readPointResult, 1)
	failed := p.failed.Load()
	switch {
	case p.fetch == nil:
		out <- readPointResult{}
		return out
	case failed != nil && p.now().Before(failed.until):
		out <- readPointResult{err: failed.err}
		return out
	}
	go func() {
		// The query's deadline cancels the wait, but must not be cached as a failure of the leader.
		waiting, cancel := context.WithTimeout(context.WithoutCancel(ctx), p.timing.Stretch(readPointTimeout))
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		rev, err := p.fetch(waiting)
		if err != nil && !errors.Is(waiting.Err(), context.Canceled) {
			p.failed.Store(&readPointFailure{err, p.now().Add(readPointBackoff)})
		}
		out <- readPointResult{rev, err}
	}()
	return out
}
