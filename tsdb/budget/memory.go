package budget

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/tsdb/memory"
)

var (
	// ErrMemory is returned for a read that needs more memory than it is allowed.
	ErrMemory = errors.New("not enough memory for this query")
	// ErrBusy wraps ErrMemory for a read that may succeed once other reads have finished.
	ErrBusy = fmt.Errorf("%w at the moment", ErrMemory)

	errSpillBusy = fmt.Errorf("%w: other queries use the disk space for temporary files: retry later", ErrBusy)
)

// smallRead is the size in bytes up to which a read neither queues nor counts against its
// tenant's share. A heavy query therefore blocks neither the light queries of the same dashboard
// nor reads from other members, which hold three copies of one message at a time.
const smallRead = 4 << 20

// pool holds the limits of a class of reads.
type pool struct {
	most    memory.Fraction // limit on a node that is otherwise empty
	process memory.Fraction // memory use of the process up to which the reads may grow
	least   memory.Fraction // always available, so that a node that is full of series can still be queried
}

var (
	allReads   = pool{most: memory.AllReads, process: memory.LimitAllReads, least: memory.MinAllReads}
	largeReads = pool{most: memory.LargeReads, process: memory.LimitLargeReads, least: memory.MinLargeReads}
)

// Memory is the part of a node's memory budget that reads may use. The zero value and a nil Memory
// impose no limit.
type Memory struct {
	budget int64
	spill  SpillConfig
	// Total size of the spill files, and the bytes written to them.
	spillSize, spilled atomic.Int64

	mu           sync.Mutex
	charged      int64            // bytes reserved by all reads
	large        int64            // bytes reserved by the reads that exceed smallRead
	tenants      map[string]int64 // the large reads' bytes, by tenant
	parameters   int64            // bytes reserved for the parameters of requests
	parametersOf map[string]int64 // the parameters' bytes, by tenant
	refused      uint64
	base         baseline
	peaks        peaks
	queue        queue
}

// NewMemory returns the read budget for a node whose total budget is the given number of bytes; 0
// means no limit. If usage is nil, the Go runtime's statistics are used.
func NewMemory(budget int64, usage Usage) *Memory {
	return &Memory{budget: budget, tenants: map[string]int64{}, parametersOf: map[string]int64{}, base: newBaseline(usage)}
}

func (m *Memory) unlimited() bool { return m == nil || m.budget <= 0 }

// parts returns a fraction of the budget, in bytes.
func (m *Memory) parts(f memory.Fraction) int64 { return f.Of(m.budget) }

// MaxPerRead returns the maximum number of bytes that one read can charge; 0 means no limit.
func (m *Memory) MaxPerRead() int64 {
	if m.unlimited() {
		return 0
	}
	return m.parts(memory.TenantReads)
}

// ResultCacheSize returns the number of bytes that cached query results may use, which is limited even without a budget.
func (m *Memory) ResultCacheSize() int64 {
	if m.unlimited() {
		return 256 << 20
	}
	return m.parts(memory.ResultCache)
}

// Used returns the bytes currently charged by all reads, and the number of reads refused so far.
// Queries that wait for memory do not count as refused.
func (m *Memory) Used() (bytes int64, refused uint64) {
	if m == nil {
		return 0, 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.charged + m.parameters, m.refused
}

// Collected returns the most bytes that reads may have held during the last garbage collection.
func (m *Memory) Collected() int64 {
	if m.unlimited() {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	collections, _ := m.base.usage()
	return m.peaks.asOf(collections, m.charged+m.parameters)
}

// reserve adds n bytes to an account's reservation. The caller holds the account's lock.
func (m *Memory) reserve(a *Account, n int64) error {
	if m.unlimited() {
		a.reserved += n
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	err := m.check(a, a.reserved+n)
	if errors.Is(err, ErrBusy) && a.kind == plainRead && m.measure(largePart(a.reserved)) {
		err = m.check(a, a.reserved+n)
	}
	if err == nil {
		m.resize(a, a.reserved+n)
	} else if a.kind != queryRead || !errors.Is(err, ErrBusy) {
		m.countRefusal(a)
	}
	return err
}

// release lowers an account's reservation to the given size. The caller holds the account's lock.
func (m *Memory) release(a *Account, size int64) {
	if m.unlimited() {
		a.reserved = size
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.baseline()
	m.resize(a, size)
	if a.closed && m.queue.diskOwner == a {
		m.queue.diskOwner = nil
	}
	m.admitWaiting()
}

// The methods below require m.mu to be held.

func (m *Memory) countRefusal(a *Account) {
	if !a.hasFallback.Load() {
		m.refused++
	}
}

// check returns an error unless the account may grow to the given size now.
func (m *Memory) check(a *Account, size int64) error {
	if a.kind == requestParameters {
		return m.checkParameters(a, size)
	}
	if err := m.checkAlone(size); err != nil && a.spill.contended.Load() {
		return errSpillBusy // alone, the query would not have kept its chunks in the heap
	} else if err != nil {
		return err
	}
	if m.overtakes(a, size) || !m.fitsTenant(a, size) || !m.fitsNode(a, size) {
		return fmt.Errorf("%w: it needs at least %d MiB, and queries use %d MiB of this node's memory budget of %d MiB: retry later, or %s",
			ErrBusy, mebibytes(size), m.charged>>20, m.budget>>20, usualAdvice)
	}
	return nil
}

// overtakes reports whether a query must join the queue instead of growing to the given size. Small
// queries pass the queue, unless together they would keep its first query from ever fitting.
func (m *Memory) overtakes(a *Account, size int64) bool {
	switch {
	case a.kind != queryRead || a.reserved > smallRead:
		return false
	case size > smallRead:
		return m.queue.delays(a.tenant)
	default:
		return m.queue.stalled && m.charged-m.large-a.reserved+size > m.room(allReads, m.base.bytes)-m.room(largeReads, m.base.bytes)
	}
}

// checkAlone returns an error if a read of the given size would not fit even without other reads.
func (m *Memory) checkAlone(size int64) error {
	if size > m.MaxPerRead() {
		return tooLargef("it needs at least %d MiB, and one query may use %d MiB, a quarter of this node's memory budget", mebibytes(size), m.MaxPerRead()>>20)
	}
	if base, ok := m.base.lastMeasured(); ok && size > max(m.room(largeReads, base), smallRead) {
		return tooLargef("it needs at least %d MiB, but the node's series and writes use %d MiB of its budget of %d MiB, which leaves %d MiB for queries",
			mebibytes(size), base>>20, m.budget>>20, m.room(largeReads, base)>>20)
	}
	return nil
}

// checkParameters lets a tenant's parameters use as much memory as then remains free for other tenants.
func (m *Memory) checkParameters(a *Account, size int64) error {
	switch limit, n := m.parts(memory.Parameters), size-a.reserved; {
	case size > limit/2:
		return fmt.Errorf("%w: its parameters need more than %d MiB: send shorter selectors, or give the node a larger --memory-budget", ErrMemory, limit/2>>20)
	case m.parametersOf[a.tenant]+n > limit-m.parameters-n:
		return fmt.Errorf("%w: the parameters of other queries use %d MiB: retry later", ErrBusy, m.parameters>>20)
	}
	return nil
}

// room returns the bytes that a pool may use while the rest of the process uses base bytes.
func (m *Memory) room(p pool, base int64) int64 {
	return min(max(m.parts(p.process)-base, m.parts(p.least)), m.parts(p.most))
}

// fitsTenant reports whether the tenant's share lets the account grow to the given size.
func (m *Memory) fitsTenant(a *Account, size int64) bool {
	return size <= smallRead || m.tenants[a.tenant]-largePart(a.reserved)+size <= m.MaxPerRead()
}

// fitsNode reports whether the node has the memory for the account to grow to the given size.
func (m *Memory) fitsNode(a *Account, size int64) bool {
	base, total := m.baseline(), m.charged-a.reserved+size
	if size <= smallRead {
		return total-m.large <= m.parts(memory.MinSmallReads) || total <= m.room(allReads, base)
	}
	return total <= m.room(allReads, base) && m.large-largePart(a.reserved)+size <= m.room(largeReads, base)
}

// resize sets an account's reservation and updates the totals.
func (m *Memory) resize(a *Account, size int64) {
	grown, large := size-a.reserved, largePart(size)-largePart(a.reserved)
	a.reserved = size
	if a.kind == requestParameters {
		m.parameters += grown
		addTo(m.parametersOf, a.tenant, grown)
	} else {
		m.charged, m.large = m.charged+grown, m.large+large
		addTo(m.tenants, a.tenant, large)
	}
	m.peaks.current = max(m.peaks.current, m.charged+m.parameters)
}

func addTo(totals map[string]int64, tenant string, n int64) {
	if totals[tenant] += n; totals[tenant] == 0 {
		delete(totals, tenant)
	}
}

// baseline returns the estimated memory use of the process apart from reads and their parameters.
func (m *Memory) baseline() int64 { return m.base.update(m.charged + m.parameters) }

// measure collects garbage to measure the baseline, if the estimate limits reads and the only large
// read is the caller's, which has the given size. It reports whether it did, and releases m.mu
// meanwhile.
func (m *Memory) measure(own int64) bool {
	limits := m.room(largeReads, m.base.bytes) < m.parts(largeReads.most)
	if !limits || m.large > own || time.Now().Before(m.base.nextMeasurement) {
		return false
	}
	start := time.Now()
	m.base.nextMeasurement, m.base.validUntil = start.Add(time.Hour), time.Time{} // keep other reads from collecting too
	charged := m.charged + m.parameters
	m.mu.Unlock()
	m.base.collect()
	m.mu.Lock()
	m.base.setMeasured(max(charged, m.charged+m.parameters), own, time.Since(start))
	return true
}

// largePart returns how much of a reservation counts against the limits of large reads.
func largePart(size int64) int64 {
	if size <= smallRead {
		return 0
	}
	return size
}

// mebibytes converts bytes to MiB, rounded up.
func mebibytes(n int64) int64 { return (n + 1<<20 - 1) >> 20 }
