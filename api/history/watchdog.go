package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// stallTimeout is how long a gateway or the bucket may respond to no read at all before it counts as stalled.
	stallTimeout = 10 * time.Second
	// stallMemory is how long a gateway or the bucket stays stalled while it gets no reads.
	stallMemory = 30 * time.Second
	// watchInterval is how often a running read checks whether to give up.
	watchInterval = time.Second
)

// watchdog cancels the reads of a source that hangs. The source is a gateway or the bucket.
type watchdog struct {
	cfg Config
	// isDown reports whether the source does not respond to polls.
	isDown func() bool

	mu          sync.Mutex
	silentSince time.Time // start of the first read since the source's last response; zero if there is none
	lastWait    time.Time // latest time at which a read was waiting for a response
}

// stalled reports whether reads have recently waited for stallTimeout without any response.
func (w *watchdog) stalled() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.silentSince.IsZero() && w.lastWait.Sub(w.silentSince) >= min(stallTimeout, w.cfg.Timeout) && time.Since(w.lastWait) < stallMemory
}

// noteWaiting records that a read is waiting for a response.
func (w *watchdog) noteWaiting() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if w.silentSince.IsZero() || now.Sub(w.lastWait) >= stallMemory {
		w.silentSince = now
	}
	w.lastWait = now
}

// noteResponse records that the source has responded to a read.
func (w *watchdog) noteResponse() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.silentSince = time.Time{}
}

// watched runs a read while a goroutine watches for how long the source has sent nothing. A gateway
// whose bucket hangs still lists its blocks, so only a response with data ends a stall.
func (w *watchdog) watched(parent context.Context, readsData bool, r read) error {
	limit := w.cfg.Timeout
	if deadline, ok := parent.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/4*3) // leave time for a partial result
	}
	ctx, cancel := context.WithCancel(parent)
	var (
		start       = time.Now()
		lastMessage atomic.Int64 // time since start
		watching    sync.WaitGroup
		hung        error
	)
	responded := func() {}
	if readsData {
		responded = w.noteResponse
		w.noteWaiting()
	}
	watching.Go(func() {
		defer cancel()
		hung = w.watch(ctx, limit, func() time.Duration { return time.Since(start) - time.Duration(lastMessage.Load()) })
	})
	err := r(ctx, func(int) {
		lastMessage.Store(int64(time.Since(start)))
		responded()
	})
	if ctx.Err() == nil {
		responded()
	}
	cancel()
	watching.Wait()
	if err == nil || errors.As(err, new(abortError)) {
		return err
	}
	return cmp.Or(hung, err)
}

// watch returns nil when ctx is canceled, or an error when the read should give up. A gateway sends
// nothing until it has loaded a request's data, so a long silence is normal. The read therefore
// gives up before the limit only if the gateway does not respond to polls either, or if it has
// stalled and other queries need the read's place.
func (w *watchdog) watch(ctx context.Context, limit time.Duration, silence func() time.Duration) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(min(watchInterval, limit-silence())):
		}
		silent := silence()
		if silent < min(watchInterval, limit) {
			continue
		}
		w.noteWaiting()
		if silent >= limit || w.isDown() || w.stalled() && w.cfg.Busy != nil && w.cfg.Busy() {
			return fmt.Errorf("no response for %s", silent.Round(100*time.Millisecond))
		}
	}
}
