package quorum

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// rerouteQueue holds the series of a write whose slots have moved. They are resent once this node
// has seen the new slot table. They wait for it until the write times out, because a busy machine
// or an election can delay it.
type rerouteQueue struct {
	write          *write
	series         []uint32
	neededRevision uint64 // revision of the cluster state that this node must see before resending the series
	since          time.Time
}

func (a *rerouteQueue) add(series []uint32) {
	if len(series) == 0 {
		return
	}
	if len(a.series) == 0 {
		a.since = time.Now()
	}
	a.series = append(a.series, series...)
}

// next returns a channel that is closed when this node's view of the cluster next changes, or nil
// if no series are waiting to be rerouted. Call it before the try method, so that no change is
// missed.
func (a *rerouteQueue) next() (changed <-chan struct{}) {
	if len(a.series) == 0 {
		return nil
	}
	_, changed = a.write.writer.cfg.Views.Watch()
	return changed
}

// try resends the series whose slots have moved, if this node has seen the new slot
// table.
func (a *rerouteQueue) try(ctx context.Context) {
	w := a.write
	v := w.writer.cfg.Views.Latest()
	if len(a.series) == 0 || v.Revision < a.neededRevision {
		return
	}
	series := a.series
	a.stop()
	t, ok := v.Tenant(w.ID)
	rounds := map[uint8][]uint32{}
	for _, n := range series {
		round := w.quorum.series[n].round + 1
		switch {
		case !w.quorum.isUndecided(n): // the other replicas' responses have decided the series, so it needs no resending
		case ok && round < maxRounds:
			rounds[round] = append(rounds[round], n)
		default:
			w.failures["slots moved too often during this write"]++
			w.quorum.deferUndecided([]uint32{n})
		}
	}
	for round, list := range rounds {
		w.writer.metrics.reroutedSeries.Add(float64(len(list)))
		w.send(ctx, v, t, list, round)
	}
}

// giveUp records a failure if series are still waiting for a revision when the write times out.
func (a *rerouteQueue) giveUp() {
	if len(a.series) > 0 {
		a.write.failures[fmt.Sprintf("this node has not seen revision %d", a.neededRevision)]++
	}
}

func (a *rerouteQueue) stop() {
	if len(a.series) > 0 {
		a.write.writer.cfg.Views.Waited("reroute", a.since)
	}
	a.series = nil
}

// replyQueue passes the replicas' responses to a write. Adding a response never blocks.
type replyQueue struct {
	mu      sync.Mutex
	closed  bool
	replies []shareReply
	wake    chan struct{}
}

func newReplyQueue() *replyQueue { return &replyQueue{wake: make(chan struct{}, 1)} }

// put adds a response to the queue. It returns false if the queue is closed.
func (b *replyQueue) put(r shareReply) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	b.replies = append(b.replies, r)
	select {
	case b.wake <- struct{}{}:
	default:
	}
	return true
}

func (b *replyQueue) take() []shareReply {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.replies
	b.replies = nil
	return r
}

// close closes the queue and returns the remaining responses. Later responses are dropped.
func (b *replyQueue) close() []shareReply {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	return b.take()
}
