package e2e

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// backgroundWriter writes one sample per series every 50 ms, rotating through the given nodes, and
// records refused writes. It never retries.
type backgroundWriter struct {
	b       *bed
	tenant  string
	series  int
	doors   []int
	stopped chan struct{}
	once    sync.Once
	done    sync.WaitGroup
	mu      sync.Mutex
	last    int64 // timestamp of the newest acknowledged write
	first   int64
	ticks   int
	refused []string
}

// writeInBackground starts a backgroundWriter that writes through the given nodes.
func (b *bed) writeInBackground(tenant string, series int, doors ...int) *backgroundWriter {
	p := &backgroundWriter{b: b, tenant: tenant, series: series, doors: doors, stopped: make(chan struct{})}
	p.done.Go(p.run)
	return p
}

func (p *backgroundWriter) run() {
	now := time.Now().UnixMilli()
	for k := 0; ; k++ {
		select {
		case <-p.stopped:
			return
		case <-time.After(50 * time.Millisecond):
		}
		now = max(now+1, time.Now().UnixMilli())
		door := p.doors[k%len(p.doors)]
		status, text := p.b.post(door, p.tenant, snappy.Encode(nil, body(batch("m", p.series, now)...)))
		p.mu.Lock()
		if status/100 == 2 {
			p.ticks++
			p.last = now
			if p.first == 0 {
				p.first = now
			}
		} else {
			p.refused = append(p.refused, fmt.Sprintf("n%d: %d %s", door+1, status, text))
		}
		p.mu.Unlock()
	}
}

// awaitWrites waits until the given number of additional writes have been acknowledged.
func (p *backgroundWriter) awaitWrites(more int) {
	p.b.t.Helper()
	begin := p.count()
	testkit.Eventually(p.b.t, fmt.Sprintf("%d more writes", more), func() error {
		if n := p.count() - begin; n < more {
			return fmt.Errorf("%d writes, refused %v", n, p.refusals())
		}
		return nil
	})
}

func (p *backgroundWriter) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ticks
}

func (p *backgroundWriter) refusals() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.refused)
}

// stop stops the background writer. It is idempotent.
func (p *backgroundWriter) stop() {
	p.once.Do(func() { close(p.stopped) })
	p.done.Wait()
}

// stopUnrefused stops the writer and fails the test if any write was refused.
func (p *backgroundWriter) stopUnrefused() {
	p.b.t.Helper()
	p.stop()
	require.Empty(p.b.t, p.refusals(), "of %d writes", p.count())
}

// complete checks that a query on each of the given nodes returns all acknowledged samples.
func (p *backgroundWriter) complete(nodes ...int) {
	p.b.t.Helper()
	span := fmt.Sprintf("%dms", p.last-p.first+1)
	at := fmt.Sprintf("%d.%03d", p.last/1000, p.last%1000)
	for _, i := range nodes {
		testkit.Eventually(p.b.t, fmt.Sprintf("n%d has all samples", i+1), func() error {
			got, err := p.b.ask(i, "-t", p.tenant, "--time", at, "sum(count_over_time(m["+span+"]))")
			if err != nil {
				return err
			}
			if want := float64(p.ticks * p.series); got["{}"] != want {
				return fmt.Errorf("%v, want %v", got, want)
			}
			return nil
		})
	}
}

// writerPause is the background writer's delay after each acknowledged request. Without it, the
// writer would starve the nodes of CPU.
const writerPause = 50 * time.Millisecond
