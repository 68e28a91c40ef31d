package quorum

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/ingest/wire"
)

const (
	// A flow may exceed its recently stored samples by 32 requests of Prometheus, or by one while it is congested.
	// A backlog gets four, because its waiting shares would use up the tenant's part of the streams to peers.
	burstSamples     = 64_000
	backlogSamples   = 8000
	congestedSamples = 2000
	// waitTimeouts is how many quorum timeouts a write may wait. A refused write returns and is decoded again, so
	// the wait is long, but it ends well within Prometheus' timeout of 30 seconds.
	waitTimeouts = 3
	// backlogAge is the age from which samples count as a backlog.
	backlogAge = 5 * time.Minute
)

// congestion limits the samples that await their quorum to the number that the replicas have recently stored in a
// third of the quorum timeout. Further writes wait before they are sent, and are refused if that takes too
// long. Without the limit, overloaded replicas would spend their time on writes that have timed out,
// and on their retries.
type congestion struct {
	timeout time.Duration // the quorum timeout

	mu    sync.Mutex
	flows map[flowKey]*flow // flows that have running writes, or were congested at their last write
}

// flowKey identifies the writes that share a limit. A backlog has its own limit, because it waits for compactions
// of the out-of-order head, and current samples do not.
type flowKey struct {
	tenant  string
	backlog bool
}

type flow struct {
	backlog  bool
	inflight int
	recent   float64   // number of completed samples, with exponential decay
	updated  time.Time // time to which recent refers
	waiting  []*waitingWrite
	// lastPrompt is when a write last ended within half the quorum timeout. While some do, the others are slow for
	// another reason than a queue at the replicas.
	lastPrompt     time.Time
	congestedUntil time.Time
}

type waitingWrite struct {
	samples  int
	since    time.Time
	admitted chan struct{}
}

// flowOf returns the flow of a request, by the time of its first sample.
func flowOf(r *Request) flowKey {
	key := flowKey{tenant: r.ID}
	if len(r.Batch.Series) > 0 && r.Batch.Kind(r.Batch.Series[0]) <= wire.Histograms {
		first := wire.NewReader(r.Batch.Frame(r.Batch.Series[0]))
		first.Next()
		at, _ := first.Time()
		key.backlog = time.Since(time.UnixMilli(at)) > backlogAge
	}
	return key
}

// enter waits until a write of at least one sample may be sent. Unless it fails, the caller must call leave.
func (c *congestion) enter(ctx context.Context, key flowKey, samples int) error {
	c.mu.Lock()
	f := c.flows[key]
	if f == nil {
		f = &flow{backlog: key.backlog, updated: time.Now()}
		c.flows[key] = f
	}
	if len(f.waiting) == 0 && f.hasRoom() {
		f.inflight += samples
		c.mu.Unlock()
		return nil
	}
	w := &waitingWrite{samples, time.Now(), make(chan struct{})}
	f.waiting = append(f.waiting, w)
	c.mu.Unlock()

	select {
	case <-w.admitted:
		return nil
	case <-ctx.Done():
	case <-time.After(waitTimeouts * c.timeout):
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.Index(f.waiting, w)
	if i < 0 {
		return nil // the write was admitted at the same moment
	}
	f.waiting = slices.Delete(f.waiting, i, i+1)
	return fmt.Errorf("the replicas have been busy with the tenant's earlier writes for %s", time.Since(w.since).Round(time.Second))
}

func (f *flow) isCongested() bool { return time.Now().Before(f.congestedUntil) }

func (f *flow) isIdle() bool { return f.inflight == 0 && !f.isCongested() }

func (f *flow) hasRoom() bool {
	excess := f.inflight - int(f.recent)
	switch {
	case f.isCongested():
		return excess < congestedSamples
	case f.backlog:
		return excess < backlogSamples
	default:
		return excess < burstSamples
	}
}

// observe decides from the duration of a write whether its flow is congested. The flow then stays congested
// for as long as writes have to wait. The caller holds mu.
func (c *congestion) observe(f *flow, took time.Duration, stored bool) {
	now, slow := time.Now(), took > c.timeout/2
	if stored && !slow {
		f.lastPrompt = now
	}
	queued := slow && now.Sub(f.lastPrompt) > c.timeout/2
	if queued && !f.isCongested() {
		maps.DeleteFunc(c.flows, func(_ flowKey, other *flow) bool { return other.isIdle() })
	}
	if queued || f.isCongested() && len(f.waiting) > 0 {
		f.congestedUntil = now.Add(2 * c.timeout)
	}
}

// leave ends a write, of which the given number of samples need no retry, and admits waiting writes.
func (c *congestion) leave(key flowKey, samples, completed int, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, now := c.flows[key], time.Now()
	c.observe(f, took, completed > 0)
	f.inflight -= samples
	f.recent *= math.Exp(-float64(now.Sub(f.updated)) / float64(c.timeout/3))
	f.recent += float64(completed)
	f.updated = now
	for len(f.waiting) > 0 && f.hasRoom() {
		next := 0
		if now.Sub(f.waiting[0].since) > c.timeout/2 { // its sender may give up before the response
			next = len(f.waiting) - 1
		}
		f.inflight += f.waiting[next].samples
		close(f.waiting[next].admitted)
		f.waiting = slices.Delete(f.waiting, next, next+1)
	}
	if f.isIdle() {
		delete(c.flows, key)
	}
}
