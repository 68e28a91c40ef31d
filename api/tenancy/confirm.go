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
	// readPointValidity is how long the state counts as current after a read point. A change
	// is acknowledged once the live nodes have applied it, and a node counts as live for three
	// seconds after it was heard. So a client gets a new token later than this node needs to
	// learn it.
	readPointValidity = time.Second
	// readPointTimeout is how long a request waits for a read point. An election takes about
	// as long; then senders retry.
	readPointTimeout = 4 * time.Second
	// maxWaiting bounds how many requests wait for a read point.
	maxWaiting = 1000
)

// confirmer makes sure that the control state is current before a request is refused by it. A
// sender that gets 401 or 403 drops its samples, and this node may have just started, or be
// cut off from the leader.
//
// Unknown tokens cannot keep Raft busy: all refusals within a second share one read point,
// whether it succeeded or failed, and concurrent ones share a barrier (see
// cluster.Node.Barrier). That makes two a second at most.
type confirmer struct {
	// readPoint returns when the state has every change that was acknowledged before; nil: it
	// always has.
	readPoint func(ctx context.Context) (uint64, error)
	timing    timing.Timing

	mu         sync.Mutex
	validUntil time.Time // the last result holds until then
	err        error     // the last result
	waiting    int
}

var errTooManyWaiting = errors.New("too many requests wait for the same")

// Confirm returns nil if the state is current.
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
	gone := err != nil && ctx.Err() != nil // the client left, which says nothing about the state
	c.record(began, err, !gone)
	return err
}

// cached returns the last result if it still holds. Otherwise the caller counts as waiting and
// must call record.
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

// record keeps the result of a read point, unless keep is false. A success holds from the time
// at which the read point was requested, a failure from now, unless a success still holds.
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

// Confirm makes sure that the state is current. Call it before a write is refused by the state
// for good. The error says why that is not possible.
func (t *Authenticator) Confirm(ctx context.Context) error {
	if err := t.confirmer.Confirm(ctx); err != nil {
		return fmt.Errorf("this node cannot make sure that it knows the newest tenants: %w", err)
	}
	return nil
}
