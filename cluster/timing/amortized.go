package timing

import (
	"sync"
	"time"
)

const (
	amortizedFactor = 100
	maxAmortizedAge = time.Minute
)

// Amortized caches a value for a hundred times as long as it took to compute, and at most for a minute.
// The zero value is ready to use.
type Amortized[T any] struct {
	mu    sync.Mutex
	value T
	until time.Time
}

// Get returns the cached value, or a new result of compute.
func (a *Amortized[T]) Get(compute func() T) T {
	a.mu.Lock()
	defer a.mu.Unlock()
	if began := time.Now(); !began.Before(a.until) {
		a.value = compute()
		a.until = began.Add(min(amortizedFactor*time.Since(began), maxAmortizedAge))
	}
	return a.value
}
