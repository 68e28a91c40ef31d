package ship

import (
	"context"
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/ship/bucket"
)

// each calls f for every element, several at a time, until one call fails.
func each[T any](ctx context.Context, all []T, f func(context.Context, T) error) error {
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(inventoryReaders)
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

// eachDespiteErrors is like each, but only a timeout or many failures stop it, because those are not the fault of single
// objects. It returns the first error.
func eachDespiteErrors[T any](ctx context.Context, all []T, f func(context.Context, T) error) error {
	const maxFailures = 100
	var mu sync.Mutex
	var failures []error
	err := each(ctx, all, func(ctx context.Context, one T) error {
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
