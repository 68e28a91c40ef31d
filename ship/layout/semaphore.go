package layout

import "context"

// Semaphore is a mutex whose acquisition can be canceled by a context.
type Semaphore chan struct{}

// NewSemaphore returns a free Semaphore.
func NewSemaphore() Semaphore { return make(Semaphore, 1) }

// Acquire waits until the Semaphore is free and takes it, or returns the context's error.
func (s Semaphore) Acquire(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Release frees the Semaphore.
func (s Semaphore) Release() { <-s }
