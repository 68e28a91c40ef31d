// Package stall makes the reads of a hanging bucket fail at once, so that they do not occupy the places of queries and
// rules that need no bucket.
//
// A request that has waited too long marks its object as stalled, and is repeated in the background until it ends. The
// whole bucket is stalled if no other request has made progress either, and if it does not respond to a request for an
// absent object or many objects are stalled. Any response counts as progress, even an error.
package stall

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cluster/timing"
)

const (
	// timeout is how long a request waits while no request makes progress, and objectTimeout while others do.
	timeout       = 10 * time.Second
	objectTimeout = 20 * time.Second
	checkEvery    = time.Second
	// manyObjects is the number of stalled objects that indicates a fault of the whole bucket.
	manyObjects = 16
	// maxObjects limits the stalled objects that are remembered and probed.
	maxObjects = 64
	// forgetAfter is how long an object is probed after the last attempt to read it.
	forgetAfter  = 15 * time.Minute
	absentObject = "muster-read-probe"
)

// ErrStalled is the error of a read that hangs, or would probably hang.
var ErrStalled = fmt.Errorf("the bucket sent no response for %s; reads resume when it responds: check the bucket and this node's connection to it", timeout)

// Bucket guards Get, GetRange and Attributes of a bucket whose requests end when their context is canceled.
type Bucket struct {
	objstore.Bucket
	timing     timing.Timing
	background context.Context
	stop       context.CancelFunc
	probes     sync.WaitGroup

	mu         sync.Mutex
	stalled    bool
	objects    map[string]time.Time // the stalled objects, each with the last attempt to read it
	progressAt time.Time
	// pingedAt and respondedAt are the times of the last request for absentObject, and of the last response.
	pingedAt, respondedAt time.Time
	trying                bool // whether tryOnce is running a request
}

// New wraps a bucket. The caller must call Stop.
func New(inner objstore.Bucket, t timing.Timing) *Bucket {
	b := &Bucket{Bucket: inner, timing: t, objects: map[string]time.Time{}}
	b.background, b.stop = context.WithCancel(context.Background())
	return b
}

// Stop ends the probes. It does not close the wrapped bucket.
func (b *Bucket) Stop() {
	b.mu.Lock()
	b.stop()
	b.mu.Unlock()
	b.probes.Wait()
}

// start runs a function in the background, unless b is stopped. The caller holds b.mu.
func (b *Bucket) start(f func()) {
	if b.background.Err() == nil {
		b.probes.Go(f)
	}
}

// refuses reports whether a request must fail at once. The caller holds b.mu.
func (b *Bucket) refuses(r request) bool {
	if r.isProbe {
		return false
	}
	if _, stalled := b.objects[r.name]; stalled {
		b.objects[r.name] = time.Now()
		return true
	}
	if b.stalled {
		b.tryOnce(r) // the stalled objects may never recover
	}
	return b.stalled
}

// givesUp reports whether a request that has waited for the given time must fail. The caller holds b.mu.
func (b *Bucket) givesUp(r request, waited time.Duration) bool {
	silence := min(waited, time.Since(b.progressAt))
	if r.isProbe && b.isKnown(r) {
		return silence >= timeout || waited >= objectTimeout
	}
	if silence >= timeout/2 && time.Since(b.pingedAt) >= timeout/2 {
		b.pingedAt = time.Now()
		b.start(b.ping)
	}
	if silence < timeout && waited < objectTimeout {
		return b.refuses(r)
	}
	if !b.isKnown(r) && len(b.objects) < maxObjects {
		b.objects[r.name] = time.Now()
		b.start(func() { b.awaitRecovery(r) })
	}
	if silence >= timeout && (time.Since(b.respondedAt) >= timeout || len(b.objects) >= manyObjects) {
		b.stalled = true
	}
	return true
}

func (b *Bucket) isKnown(r request) bool {
	_, known := b.objects[r.name]
	return known
}

// ping tells a hanging object from a hanging bucket while there are no other requests.
func (b *Bucket) ping() {
	ctx, cancel := context.WithTimeout(b.background, timeout/2)
	defer cancel()
	if body, err := b.Bucket.GetRange(ctx, absentObject, 0, 1); err == nil {
		_ = body.Close()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if ctx.Err() == nil {
		b.respondedAt = time.Now()
	}
}

// tryOnce repeats a request in the background, unless it is repeating another. The caller holds b.mu.
func (b *Bucket) tryOnce(r request) {
	if b.trying {
		return
	}
	b.trying = true
	b.start(func() {
		ended := b.probe(r)
		b.mu.Lock()
		defer b.mu.Unlock()
		b.trying = false
		b.stalled = b.stalled && !ended
	})
}

// awaitRecovery repeats a request until it ends, or until its object is no longer wanted.
func (b *Bucket) awaitRecovery(r request) {
	for {
		next := time.After(b.timing.Interval(timeout))
		if b.release(r.name, b.probe(r)) {
			return
		}
		select {
		case <-next:
		case <-b.background.Done():
			return
		}
	}
}

// release forgets a stalled object if it has recovered or is no longer wanted, and reports whether it did.
func (b *Bucket) release(name string, recovered bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !recovered && time.Since(b.objects[name]) < forgetAfter {
		return false
	}
	delete(b.objects, name)
	if recovered || len(b.objects) == 0 {
		b.stalled = false
	}
	return true
}

// probe reports whether a request ends. It reads the whole body, which may hang at any point.
func (b *Bucket) probe(r request) bool {
	r.isProbe = true
	body, err := b.open(b.background, r)
	if err == nil {
		_, err = io.Copy(io.Discard, body)
		_ = body.Close()
	}
	return !errors.Is(err, ErrStalled)
}
