package consensus

import (
	"context"
	"sync"
)

// ReadPoints share linearizable read points: all who ask while one is on its way
// wait together for the next one.
type ReadPoints struct {
	// Run makes one read point. Its revision covers every change that was committed
	// when it began.
	Run func() (uint64, error)
	// Spawn starts a goroutine that is waited for when the node closes; false:
	// it is closed.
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

// Start asks for a read point and does not wait.
func (b *ReadPoints) Start() { b.join() }

// Wait waits for a read point that begins from now on.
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
