package budget

import (
	"errors"
	"fmt"
	"runtime/metrics"
	"sync"
	"time"
)

// ErrMemory is returned for a read that needs more memory than it is allowed.
var ErrMemory = errors.New("not enough memory for this query")

const (
	// Reads may reserve up to readSixteenths/16 of the node's memory budget, and only while the
	// process uses less than processSixteenths/16 of it. Writes are refused once the process uses
	// 12/16.
	readSixteenths    = 8
	processSixteenths = 10
	// guaranteedParts is the part of the budget, in 64ths, that is always available to reads, so that a
	// node that is full of series can still be queried.
	guaranteedParts = 2
	// smallRead is the number of bytes that a read may reserve even if its tenant has used up its
	// share of the memory. A heavy query therefore blocks neither the light queries of the same
	// dashboard nor reads from other members, which hold three copies of one message at a time.
	smallRead = 4 << 20
	// accountStep is the minimum that an account reserves at once, so that small charges avoid the
	// shared lock.
	accountStep = 64 << 10
	// usageInterval is the minimum interval between reads of the Go runtime's memory statistics.
	usageInterval = 10 * time.Millisecond
)

// Memory is the part of a node's memory budget that reads may use. A tenant may reserve only as
// much as then remains free for other tenants, so a single tenant can use half. The zero value and
// a nil Memory impose no limit.
type Memory struct {
	budget int64
	usage  Usage

	mu      sync.Mutex
	charged int64
	tenants map[string]int64 // bytes charged, by tenant
	refused uint64

	// The process's memory use after the last garbage collection, and the bytes charged at that
	// time.
	usageRead   time.Time
	collections uint64
	usedAtGC    int64
	chargedAtGC int64
}

// Usage returns the number of garbage collections of this process, and how many bytes
// it used after the last one.
type Usage func() (collections uint64, bytes int64)

// NewMemory returns the read budget for a node whose total budget is the given number of bytes; 0
// means no limit. If usage is nil, the Go runtime's statistics are used.
func NewMemory(budget int64, usage Usage) *Memory {
	if usage == nil {
		usage = processUsage
	}
	return &Memory{budget: budget, usage: usage, tenants: map[string]int64{}}
}

// MaxPerRead returns the maximum number of bytes that one read can charge; 0 means no limit.
func (m *Memory) MaxPerRead() int64 {
	if m == nil || m.budget <= 0 {
		return 0
	}
	return m.forReads() / 2
}

// Used returns the bytes currently charged by all reads, and the number of charges refused so far.
func (m *Memory) Used() (bytes int64, refused uint64) {
	if m == nil {
		return 0, 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.charged, m.refused
}

func (m *Memory) forReads() int64 { return m.budget / 16 * readSixteenths }

// reserve charges n more bytes for a read that has already reserved the given number of bytes.
func (m *Memory) reserve(tenant string, reserved, n int64) error {
	if m == nil || m.budget <= 0 {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fits(tenant, n, reserved+n <= smallRead) {
		m.charged += n
		m.tenants[tenant] += n
		return nil
	}
	m.refused++
	return fmt.Errorf("%w: it needs at least %d MiB; queries use %d MiB of this node's memory budget of %d MiB, %d MiB of it for this tenant: ask for a shorter range, a larger step or fewer series, or give the node a larger --memory-budget",
		ErrMemory, (reserved+n)>>20+1, m.charged>>20, m.budget>>20, m.tenants[tenant]>>20)
}

func (m *Memory) fits(tenant string, n int64, small bool) bool {
	processLimit := m.budget / 16 * processSixteenths
	free := m.forReads() - m.charged
	if small {
		processLimit += m.budget / 16
	} else {
		free -= m.tenants[tenant] + n // a tenant may reserve only as much memory in total as then remains free
	}
	used := m.processUse() + n
	return n <= free && (m.charged+n <= m.budget/64*guaranteedParts || used <= processLimit)
}

// processUse estimates the current memory use of the process: its use after the last garbage
// collection, plus the net charges of reads since then.
func (m *Memory) processUse() int64 {
	if now := time.Now(); now.Sub(m.usageRead) >= usageInterval {
		m.usageRead = now
		if n, used := m.usage(); n != m.collections {
			m.collections, m.usedAtGC, m.chargedAtGC = n, used, m.charged
		}
	}
	return m.usedAtGC + m.charged - m.chargedAtGC
}

func (m *Memory) release(tenant string, n int64) {
	if m == nil || m.budget <= 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.charged -= n
	if m.tenants[tenant] -= n; m.tenants[tenant] == 0 {
		delete(m.tenants, tenant)
	}
}

// Account tracks the memory of one read. It is safe for concurrent use. A nil Account imposes no
// limit.
type Account struct {
	memory *Memory
	tenant string

	mu       sync.Mutex
	charged  int64
	reserved int64 // bytes reserved from Memory, at least accountStep at a time
	closed   bool
}

// Open returns a new account for a read, which the caller must close. An empty tenant means an
// operator's read across all tenants.
func (m *Memory) Open(tenant string) *Account { return &Account{memory: m, tenant: tenant} }

// Charge adds n bytes that the read is about to use. Any error wraps ErrMemory.
func (a *Account) Charge(n int64) error {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if missing := a.charged + n - a.reserved; missing > 0 && !a.closed {
		missing = max(missing, accountStep)
		if err := a.memory.reserve(a.tenant, a.reserved, missing); err != nil {
			return err
		}
		a.reserved += missing
	}
	a.charged += n
	return nil
}

// Borrow charges n bytes for an optional optimization, such as a read-ahead buffer, and reports
// whether it succeeded. It succeeds only if all reads together then use at most an eighth of their
// budget. A failure is not counted as a refused read.
func (a *Account) Borrow(n int64) bool {
	if a == nil || a.memory == nil || a.memory.budget <= 0 {
		return true
	}
	a.memory.mu.Lock()
	free := a.memory.charged+n <= a.memory.forReads()/8 && a.memory.fits(a.tenant, n, false)
	a.memory.mu.Unlock()
	return free && a.Charge(n) == nil
}

// Refund releases n previously charged bytes.
func (a *Account) Refund(n int64) {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.charged -= n
	if spare := a.reserved - a.charged; spare >= 2*accountStep && !a.closed {
		a.reserved -= spare
		a.memory.release(a.tenant, spare)
	}
}

// Charged returns the number of bytes currently charged to the account.
func (a *Account) Charged() int64 {
	if a == nil {
		return 0
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.charged
}

// Adjust charges n bytes, or refunds them if n is negative.
func (a *Account) Adjust(n int64) error {
	if n < 0 {
		a.Refund(-n)
		return nil
	}
	return a.Charge(n)
}

// Close refunds all remaining charges. It is safe to call more than once.
func (a *Account) Close() {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.closed {
		a.closed = true
		a.memory.release(a.tenant, a.reserved)
	}
}

// Stream tracks the memory of a response that is sent as many messages. The encoding buffers stay
// as large as the largest message, and one more copy is held until the client reads it.
type Stream struct {
	Account *Account
	largest int // size of the largest message so far, in bytes
}

// Charge must be called with the size in bytes of each message before it is sent. Any error wraps
// ErrMemory.
func (s *Stream) Charge(size int) error {
	const copies = 3 // a message is in memory three times: in the series buffer, in the message buffer, and queued for the client
	if size <= s.largest {
		return nil
	}
	if err := s.Account.Charge(copies * int64(size-s.largest)); err != nil {
		return err
	}
	s.largest = size
	return nil
}

// StringsCost returns the memory in bytes that label names or values need in the sets that merge
// them.
func StringsCost(all []string) (n int64) {
	const each = 96 // overhead per string, excluding its own bytes
	for _, s := range all {
		n += each + int64(len(s))
	}
	return n
}

// processUsage implements Usage for this process. It counts live objects, stacks and the runtime's
// own memory.
func processUsage() (collections uint64, bytes int64) {
	s := []metrics.Sample{
		{Name: "/gc/cycles/total:gc-cycles"},
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/unused:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(s)
	bytes = int64(s[1].Value.Uint64() + s[2].Value.Uint64())
	for _, heap := range s[3:] {
		bytes -= int64(heap.Value.Uint64())
	}
	return s[0].Value.Uint64(), bytes
}
