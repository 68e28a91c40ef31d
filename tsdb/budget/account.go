package budget

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/muster-metrics/muster/tsdb/memory"
)

// accountStep is the minimum that an account reserves at once, so that small charges avoid the
// shared lock.
const accountStep = 64 << 10

// accountKind determines which limits apply to an account.
type accountKind int

const (
	plainRead         accountKind = iota // a read that cannot wait for memory
	queryRead                            // a read that waits in the queue and runs again after ErrBusy
	requestParameters                    // the parameters of a request
)

// Account tracks the memory of one read. It is safe for concurrent use. A nil Account imposes no
// limit.
type Account struct {
	memory *Memory
	tenant string
	kind   accountKind
	parent *Account // account that receives the charges, if this account is a part of it
	spill  spillFile

	hasFallback atomic.Bool // see SetFallback

	mu       sync.Mutex
	charged  int64
	peak     int64 // highest value of charged
	reserved int64 // bytes reserved from Memory, at least accountStep at a time
	granted  int64 // reservation that the query has waited for, which refunds do not release
	needed   int64 // largest total that was refused with ErrBusy, or 0
	closed   bool
}

// Open returns a new account for a read that does not wait for memory. The caller must close it. An
// empty tenant means an operator's read across all tenants.
func (m *Memory) Open(tenant string) *Account { return &Account{memory: m, tenant: tenant} }

// OpenQuery is like Open, but for a query that calls Wait if a charge fails with ErrBusy. Such a
// query does not overtake the queries that are waiting.
func (m *Memory) OpenQuery(tenant string) *Account {
	return &Account{memory: m, tenant: tenant, kind: queryRead}
}

// OpenParameters returns a new account for the parameters of a request. Requests hold their
// parameters while they wait, so these have a limit of their own and delay no query.
func (m *Memory) OpenParameters(tenant string) *Account {
	return &Account{memory: m, tenant: tenant, kind: requestParameters}
}

// Part returns an account for one step of the read. It charges a, and closing it refunds the charges. It shares the
// spill file of a.
func (a *Account) Part() *Account { return &Account{parent: a} }

// Charge adds n bytes that the read is about to use. Any error wraps ErrMemory.
func (a *Account) Charge(n int64) error {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return nil
	}
	if err := a.parent.Charge(n); err != nil {
		return err
	}
	if missing := a.charged + n - a.reserved; missing > 0 {
		missing = max(missing, accountStep)
		if err := a.memory.reserve(a, missing); err != nil {
			if errors.Is(err, ErrBusy) {
				a.needed = max(a.needed, a.reserved+missing)
			}
			return err
		}
	}
	a.charged += n
	a.peak = max(a.peak, a.charged)
	return nil
}

// CheckTotal returns an error that wraps ErrMemory if the read could not charge a total of n bytes
// even without other reads. It reserves nothing.
func (a *Account) CheckTotal(n int64) error {
	m := a.memory
	if m.unlimited() || a.spill.contended.Load() { // alone, a read that lacked disk space would need less
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	err := m.checkAlone(n)
	if err != nil {
		m.countRefusal(a)
	}
	return err
}

// SetFallback declares whether the caller repeats the read with less memory if it does not fit. Such a
// failure does not count as a refused read. It returns the former value.
func (a *Account) SetFallback(has bool) (had bool) { return a.hasFallback.Swap(has) }

// Borrow charges n bytes for an optional optimization, such as a read-ahead buffer, and reports
// whether it succeeded. It succeeds only if no query is waiting and all reads together then use at
// most memory.Borrowing. A failure is not counted as a refused read.
func (a *Account) Borrow(n int64) bool {
	if a == nil {
		return true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.closed && !a.parent.Borrow(n) {
		return false
	}
	if m := a.memory; !m.unlimited() && !a.closed {
		m.mu.Lock()
		defer m.mu.Unlock()
		size := max(a.reserved, a.charged+n)
		if len(m.queue.waiting) > 0 || m.charged+n > m.parts(memory.Borrowing) || !m.fitsNode(a, size) {
			return false
		}
		m.resize(a, size)
	}
	a.charged += n
	a.peak = max(a.peak, a.charged)
	return true
}

// Refund releases n previously charged bytes.
func (a *Account) Refund(n int64) {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return
	}
	a.parent.Refund(n)
	a.charged -= n
	if size := max(a.charged, a.granted); a.reserved-size >= 2*accountStep {
		a.memory.release(a, size)
	}
}

// Hold keeps the current reservation until Trim, so that other reads cannot take refunded memory.
func (a *Account) Hold() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.granted = a.reserved
}

// Rewind refunds all charges except for the given number of bytes, and invalidates the bytes that Spill has returned.
// No other goroutine may be charging the account or spilling.
func (a *Account) Rewind(kept int64) {
	a.spill.close(a.memory)
	a.spill.reset()
	a.Refund(a.Charged() - kept)
}

// Trim releases the part of a query's reservation that it has not charged. Call it once the query
// needs no more memory.
func (a *Account) Trim() {
	a.mu.Lock()
	a.granted = 0
	a.mu.Unlock()
	a.Refund(0)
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

// Peak returns the most bytes that were charged at once, even after Close.
func (a *Account) Peak() int64 {
	if a == nil {
		return 0
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.peak
}

// Adjust charges n bytes, or refunds them if n is negative.
func (a *Account) Adjust(n int64) error {
	if n < 0 {
		a.Refund(-n)
		return nil
	}
	return a.Charge(n)
}

// Close refunds all remaining charges, and invalidates the bytes that Spill has returned. It is safe
// to call more than once.
func (a *Account) Close() {
	if a == nil {
		return
	}
	a.spill.close(a.memory)
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.closed {
		a.parent.Refund(a.charged)
		a.closed, a.charged = true, 0
		a.memory.release(a, 0)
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
