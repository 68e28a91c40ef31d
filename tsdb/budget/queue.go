package budget

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"
)

// recheckInterval is how often a waiting query checks whether the process has freed memory other
// than that of reads.
const recheckInterval = 250 * time.Millisecond

// queue holds the queries that wait for memory. They are admitted in rounds, and a tenant has one
// query per round, so the order is first in, first out within a tenant and round-robin between
// tenants.
type queue struct {
	waiting []*waiter // sorted by round, then by arrival
	round   uint64    // highest round from which a query was admitted
	// stalled is true while a query waits for the node's memory rather than for its tenant's share.
	stalled bool
	// diskWanted is true while a query waits for the disk space of spill files, and diskOwner is the query
	// that was admitted after such a wait. Other reads then start no spill file.
	diskWanted bool
	diskOwner  *Account
}

// waiter is a query in the queue.
type waiter struct {
	account        *Account
	needed, wanted int64 // smallest and preferred size of the reservation, in bytes
	needsDisk      bool  // whether the query also waits until no other read has a spill file
	round          uint64
	result         chan error // receives nil once the reservation is made
}

// Wait returns a new account for a query whose previous attempt failed with ErrBusy. It closes that
// attempt's account first, so that a waiting query holds no memory and cannot block another.
//
// The query's full size is unknown until it has run, so the reservation has a margin, and doubles
// with each attempt. The error wraps ErrMemory if the query cannot fit even alone. Otherwise it is
// ErrGateFull or the cause of ctx's cancellation.
func (m *Memory) Wait(ctx context.Context, failed *Account) (*Account, error) {
	failed.mu.Lock()
	w := &waiter{
		account: m.OpenQuery(failed.tenant), result: make(chan error, 1),
		needed: failed.needed, needsDisk: failed.spill.contended.Load(),
	}
	w.account.hasFallback.Store(failed.hasFallback.Load())
	if w.needsDisk { // the failed attempt's size includes chunks that the next attempt will spill
		w.needed = accountStep
	}
	w.wanted = min(max(w.needed+w.needed/4, 2*failed.granted), m.MaxPerRead())
	failed.mu.Unlock()
	failed.Close()
	m.mu.Lock()
	added := m.queue.add(w)
	m.mu.Unlock()
	if !added {
		return nil, ErrGateFull
	}
	tick := time.NewTicker(recheckInterval)
	defer tick.Stop()
	for {
		m.recheck()
		select {
		case err := <-w.result:
			if err != nil {
				return nil, err
			}
			return w.account, nil
		case <-ctx.Done():
			m.leave(w)
			return nil, context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// Waiting returns the number of queries that wait for memory.
func (m *Memory) Waiting() int {
	if m == nil {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.queue.waiting)
}

// recheck admits waiting queries, and measures the baseline if only its estimate delays them.
func (m *Memory) recheck() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.admitWaiting()
	if m.queue.stalled && m.measure(0) {
		m.admitWaiting()
	}
}

// leave removes a query from the queue, and releases its reservation if it has just been admitted.
func (m *Memory) leave(w *waiter) {
	m.mu.Lock()
	m.queue.waiting = slices.DeleteFunc(m.queue.waiting, func(other *waiter) bool { return other == w })
	m.mu.Unlock()
	w.account.Close()
}

// admitWaiting admits queries in order until one does not fit on the node. A tenant that has used up
// its share is skipped, so that it delays only its own queries. The caller holds m.mu.
func (m *Memory) admitWaiting() {
	q := &m.queue
	q.stalled, q.diskWanted = false, false
	if len(q.waiting) == 0 {
		return
	}
	room, skipped := m.room(largeReads, m.baseline()), map[string]bool{}
	q.waiting = slices.DeleteFunc(q.waiting, func(w *waiter) bool {
		a, size := w.account, max(min(w.wanted, room), w.needed)
		switch err := m.checkAlone(w.needed); {
		case err != nil:
			m.countRefusal(a)
			w.result <- err
			return true
		case q.stalled || skipped[a.tenant] || !m.fitsTenant(a, size):
			skipped[a.tenant] = true
			return false
		case w.needsDisk && (q.diskOwner != nil || m.spillSize.Load() > 0):
			skipped[a.tenant], q.diskWanted = true, true
			return false
		case !m.fitsNode(a, size):
			q.stalled = true
			return false
		}
		m.resize(a, size)
		if w.needsDisk {
			q.diskOwner = a
		}
		a.granted, q.round = size, max(q.round, w.round)
		w.result <- nil
		return true
	})
}

// mayStartSpill reports whether a read may create a spill file without overtaking another query.
func (m *Memory) mayStartSpill(a *Account) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.queue.diskOwner == a || m.queue.diskOwner == nil && !m.queue.diskWanted
}

// add inserts a query in its tenant's next round. It returns false if the tenant already has as many
// queries in the queue as there are free places.
func (q *queue) add(w *waiter) bool {
	own := 0
	w.round = q.round + 1
	for _, other := range q.waiting {
		if other.account.tenant == w.account.tenant {
			own, w.round = own+1, max(w.round, other.round+1)
		}
	}
	if own >= MaxWaiting-len(q.waiting) {
		return false
	}
	at, _ := slices.BinarySearchFunc(q.waiting, w.round+1, func(other *waiter, round uint64) int { return cmp.Compare(other.round, round) })
	q.waiting = slices.Insert(q.waiting, at, w)
	return true
}

// delays reports whether a tenant's new large query must join the queue.
func (q *queue) delays(tenant string) bool {
	return q.stalled || slices.ContainsFunc(q.waiting, func(w *waiter) bool { return w.account.tenant == tenant })
}

// ErrGateFull is returned for a read that is refused because too many reads are already queued.
var ErrGateFull = errors.New("too many queries are queued: retry later, or send fewer queries at once")

// MaxWaiting is the maximum number of queued reads. Each holds a goroutine and a connection.
const MaxWaiting = 1024
