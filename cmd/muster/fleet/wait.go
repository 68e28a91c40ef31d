package fleet

import (
	"context"
	"fmt"
	"time"
)

// Rest sleeps for d. It returns an error if ctx is canceled first.
func Rest(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// Await calls the check function repeatedly, with the given pause between calls, until it returns
// nil. If ctx is canceled first, Await returns the check's last error.
func Await(ctx context.Context, pause time.Duration, check func() error) error {
	for {
		err := check()
		if err == nil {
			return nil
		}
		if ended := Rest(ctx, pause); ended != nil {
			return fmt.Errorf("%w: %w", ended, err)
		}
	}
}

// AwaitWithin is like Await with a timeout, which also applies to each call of the check function.
func AwaitWithin(ctx context.Context, limit, pause time.Duration, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return Await(ctx, pause, func() error { return check(ctx) })
}
