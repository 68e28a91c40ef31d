package budget

import (
	"errors"
	"fmt"
	"runtime/metrics"
	"sync"
	"time"
)

// ErrMemory is the error of a read that would need more memory than it may have.
var ErrMemory = errors.New("not enough memory for this query")

const (
	// Reads may charge up to readSixteenths of 16 of the node's budget, and only while
	// the process uses less than processSixteenths of 16. Writes are refused from 12 on.
	readSixteenths    = 8
	processSixteenths = 10
	// guaranteedParts of 64 are always left to reads: a node that is full of series can
	// still be queried.
	guaranteedParts = 2
	// smallRead is what a read may charge even if its tenant has used up its share. A
	// heavy query does not stop the light ones of its own dashboard, nor the reads of
	// other members, which hold three copies of one message at a time.
	smallRead = 4 << 20
	// accountStep is what an account reserves at once, so that small charges take no lock.
	accountStep = 64 << 10
	// usageInterval bounds how often the runtime is asked for its memory.
	usageInterval = 10 * time.Millisecond
)

// Memory is the part of a node's memory budget that reads may use. A tenant may
// charge as much as it leaves free for others, so one alone gets half of it. The zero
// value and nil bound nothing.
type Memory struct {
	budget int64
	usage  Usage

	mu      sync.Mutex
	charged int64
	tenants map[string]int64 // charged, by tenant
	refused uint64

	// What the process used after its last garbage collection, and charged at that time.
	usageRead   time.Time
	collections uint64
	usedAtGC    int64
	chargedAtGC int64
}

// Usage returns the number of garbage collections of this process, and how many bytes
// it used after the last one.
type Usage func() (collections uint64, bytes int64)

// NewMemory makes the part for reads of a node's budget in bytes; 0 bounds nothing.
// If usage is nil, Go's runtime is asked.
func NewMemory(budget int64, usage Usage) *Memory {
	if usage == nil {
		usage = processUsage
	}
	return &Memory{budget: budget, usage: usage, tenants: map[string]int64{}}
}

// MaxPerRead is the most that one read can charge, in bytes; 0 means no bound.
func (m *Memory) MaxPerRead() int64 {
	if m == nil || m.budget <= 0 {
		return 0
	}
	return m.forReads() / 2
}

// Used is what all reads have charged now, and how many charges were refused so far.
func (m *Memory) Used() (bytes int64, refused uint64) {
	if m == nil {
		return 0, 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.charged, m.refused
}

func (m *Memory) forReads() int64 { return m.budget / 16 * readSixteenths }

// reserve charges n bytes for a read that has reserved some already.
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
		free -= m.tenants[tenant] + n // after the charge, as much is free as the tenant has
	}
	used := m.processUse() + n
	return n <= free && (m.charged+n <= m.budget/64*guaranteedParts || used <= processLimit)
}

// processUse estimates what the process uses now: what it used after its last garbage
// collection, and what reads have charged or refunded since.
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

// Account is the memory of one read. Its methods may be called concurrently. A nil
// account bounds nothing.
type Account struct {
	memory *Memory
	tenant string

	mu       sync.Mutex
	charged  int64
	reserved int64 // charged to memory, in steps
	closed   bool
}

// Open opens the account of a read. The tenant "" is the operator, who reads all
// tenants. The caller closes it.
func (m *Memory) Open(tenant string) *Account { return &Account{memory: m, tenant: tenant} }

// Charge adds n bytes that the read is about to use. The error is an ErrMemory.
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

// Borrow charges n bytes for what only makes the read faster, if all reads then use at most an eighth of
// their memory. If not, that is no refusal.
func (a *Account) Borrow(n int64) bool {
	if a == nil || a.memory == nil || a.memory.budget <= 0 {
		return true
	}
	a.memory.mu.Lock()
	free := a.memory.charged+n <= a.memory.forReads()/8 && a.memory.fits(a.tenant, n, false)
	a.memory.mu.Unlock()
	return free && a.Charge(n) == nil
}

// Refund takes back a charge of n bytes.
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

// Charged is how many bytes the read uses now.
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

// Close refunds all that is left. It may be called twice.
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

// Stream is the memory of an answer that is sent in many messages. The buffers in which they are encoded
// stay as large as the largest one, and a copy waits until the client reads.
type Stream struct {
	Account *Account
	largest int // bytes
}

// Charge is called with the size of each message, in bytes, before it is sent. The error is an ErrMemory.
func (s *Stream) Charge(size int) error {
	const copies = 3 // of its last series, of all, and the one that waits
	if size <= s.largest {
		return nil
	}
	if err := s.Account.Charge(copies * int64(size-s.largest)); err != nil {
		return err
	}
	s.largest = size
	return nil
}

// StringsCost is what label names or values take in the sets that merge them, in bytes.
func StringsCost(all []string) (n int64) {
	const each = 96 // besides the string's own bytes
	for _, s := range all {
		n += each + int64(len(s))
	}
	return n
}

// processUsage is the Usage of this process: live objects, stacks and the runtime's own
// memory.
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
