package layout

import (
	"context"
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/ship/bucket"
)

// Each calls f for every element, several at a time, until one call fails.
func Each[T any](ctx context.Context, all []T, f func(context.Context, T) error) error {
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(concurrentReads)
	for _, one := range all {
		work.Go(func() error {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return f(ctx, one)
		})
	}
	return work.Wait()
}

// EachDespiteErrors is like each, but only a timeout or many failures stop it, because those are not the fault of single
// objects. It returns the first error.
func EachDespiteErrors[T any](ctx context.Context, all []T, f func(context.Context, T) error) error {
	const maxFailures = 100
	var mu sync.Mutex
	var failures []error
	err := Each(ctx, all, func(ctx context.Context, one T) error {
		err := f(ctx, one)
		if err == nil {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		failures = append(failures, err)
		if len(failures) > maxFailures || errors.Is(err, bucket.ErrTimeout) {
			return err
		}
		return nil
	})
	if len(failures) > 0 {
		return failures[0]
	}
	return err
}

// concurrentReads is the number of bucket objects that are read concurrently.
const concurrentReads = 16
