package quorum

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/ingest/wire"
)

const (
	// minInflight is the number of samples of a flow that may always await their quorum: four requests of Prometheus.
	minInflight = 8000
	// backlogAge is the age from which samples count as a backlog.
	backlogAge = 5 * time.Minute
)

// congestion limits the samples that await their quorum to the number that the replicas have recently stored in a
// third of the quorum timeout. Further writes wait before they are sent, and are refused if that takes another
// quorum timeout. Without the limit, overloaded replicas would spend their time on writes that have timed out,
// and on their retries.
type congestion struct {
	timeout time.Duration // the quorum timeout

	mu    sync.Mutex
	flows map[flowKey]*flow // only flows with running writes
}

// flowKey identifies the writes that share a limit. A backlog has its own limit, because it waits for compactions
// of the out-of-order head, and current samples do not.
type flowKey struct {
	tenant  string
	backlog bool
}

type flow struct {
	inflight int
	recent   float64   // number of completed samples, with exponential decay
	updated  time.Time // time to which recent refers
	waiting  []*waitingWrite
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
		f = &flow{updated: time.Now()}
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
	case <-time.After(c.timeout):
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	i := slices.Index(f.waiting, w)
	if i < 0 {
		return nil // the write was admitted at the same moment
	}
	f.waiting = slices.Delete(f.waiting, i, i+1)
	return fmt.Errorf("the replicas have been busy with the tenant's earlier writes for %s", c.timeout)
}

func (f *flow) hasRoom() bool { return f.inflight < minInflight+int(f.recent) }

// leave ends a write, of which the given number of samples need no retry, and admits waiting writes.
func (c *congestion) leave(key flowKey, samples, completed int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, now := c.flows[key], time.Now()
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
	if f.inflight == 0 {
		delete(c.flows, key)
	}
}
