package tenancy

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/timing"
)

const (
	// readPointValidity is how long the control state counts as current after a linearizable read
	// barrier. A change is acknowledged only once all live nodes have applied it, and a node counts
	// as live for three seconds after its last contact. A client therefore cannot obtain a new
	// token within this time without this node knowing about it.
	readPointValidity = time.Second
	// readPointTimeout is how long a request waits for a linearizable read barrier, roughly the
	// duration of a leader election. After that, senders retry.
	readPointTimeout = 4 * time.Second
	// maxWaiting is the maximum number of requests that may wait for the leader to confirm that
	// this node's control state is current.
	maxWaiting = 1000
)

// confirmer ensures that the control state is current before a request is refused based on it. A
// sender drops its samples after a 401 or 403, and this node may have just started or be
// partitioned from the leader.
//
// Requests with unknown tokens cannot overload Raft: all refusals within one second share the
// result of one linearizable read barrier, successful or not, and concurrent refusals wait for the
// same barrier (see cluster.Node.Barrier). There are thus at most two barriers per second.
type confirmer struct {
	// readPoint blocks until the control state includes every change acknowledged before the call.
	// If it is nil, the state is always current.
	readPoint func(ctx context.Context) (uint64, error)
	timing    timing.Timing

	mu         sync.Mutex
	validUntil time.Time // when the cached result of the last read barrier expires
	err        error     // cached result of the last read barrier
	waiting    int
}

var errTooManyWaiting = errors.New("too many requests are waiting for confirmation from the leader")

// Confirm returns nil if the control state is current.
func (c *confirmer) Confirm(ctx context.Context) error {
	if c.readPoint == nil {
		return nil
	}
	known, err := c.cached()
	if known {
		return err
	}
	began := time.Now()
	wait, cancel := context.WithTimeout(ctx, c.timing.Stretch(readPointTimeout))
	defer cancel()
	_, err = c.readPoint(wait)
	canceled := err != nil && ctx.Err() != nil // a client disconnect is not a failure of the read barrier, so do not cache it
	c.record(began, err, !canceled)
	return err
}

// cached returns the result of the last Raft read barrier if that result is still valid. If
// it returns known == false, it has added the caller to the count of waiting requests, and the caller
// must call the record method afterwards.
func (c *confirmer) cached() (known bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case time.Now().Before(c.validUntil):
		return true, c.err
	case c.waiting == maxWaiting:
		return true, errTooManyWaiting
	}
	c.waiting++
	return false, nil
}

// record caches the result of a linearizable read barrier, unless keep is false. A success is valid
// from the time the barrier was requested. A failure is valid from now, but does not replace a
// cached result that is still valid.
func (c *confirmer) record(began time.Time, err error, keep bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting--
	now, until := time.Now(), began.Add(readPointValidity)
	switch {
	case !keep:
	case err != nil && !now.Before(c.validUntil):
		c.validUntil, c.err = now.Add(readPointValidity), err
	case err == nil && (c.err != nil || until.After(c.validUntil)):
		c.validUntil, c.err = until, nil
	}
}

// Confirm ensures that the control state is current, or returns an error if that is not possible.
// Call it before permanently refusing a write based on the state.
func (t *Authenticator) Confirm(ctx context.Context) error {
	if err := t.confirmer.Confirm(ctx); err != nil {
		return fmt.Errorf("this node cannot confirm that its list of tenants is up to date: %w", err)
	}
	return nil
}
