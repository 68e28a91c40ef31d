package consensus

import (
	"context"
	"sync"
)

// ReadPoints batches requests for linearizable read points. All callers that arrive while one
// request is in flight share the next request.
type ReadPoints struct {
	// Run obtains one read point: a revision that includes every change committed before the call.
	Run func() (uint64, error)
	// Spawn starts a goroutine that the node waits for when it closes. It returns false if the node
	// is already closed.
	Spawn func(func()) bool

	mu      sync.Mutex
	next    *readPoint
	running bool
}

type readPoint struct {
	done     chan struct{}
	revision uint64
	err      error
}

// Start requests a linearizable read point (a Raft barrier) without waiting for the result.
func (b *ReadPoints) Start() { b.join() }

// Wait returns a revision that includes every change committed before the call.
func (b *ReadPoints) Wait(ctx context.Context) (uint64, error) {
	r := b.join()
	select {
	case <-r.done:
		return r.revision, r.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (b *ReadPoints) join() *readPoint {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.next == nil {
		b.next = &readPoint{done: make(chan struct{})}
	}
	r := b.next
	if !b.running {
		b.running = true
		if !b.Spawn(b.loop) {
			b.running, b.next = false, nil
			r.err = ErrClosed
			close(r.done)
		}
	}
	return r
}

func (b *ReadPoints) loop() {
	for {
		b.mu.Lock()
		r := b.next
		b.next = nil
		if r == nil {
			b.running = false
			b.mu.Unlock()
			return
		}
		b.mu.Unlock()
		r.revision, r.err = b.Run()
		close(r.done)
	}
}
