package admit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/ingest/gate"
	"github.com/muster-metrics/muster/tsdb/memory"
)

// memoryGuard compares this process's memory use with its budget up to ten times per second. Near the
// budget it refuses writes before reading them, and at a higher threshold also shares from other
// members. Refusing a share does less harm than running out of memory.
//
//	0 ─────── CompactLate ────────────────── Tight ─────────── RefuseMembers ─── budget
//	          late samples are compacted     writes get 503    shares too
//
// Package memory defines the thresholds. A Throttler refuses the tenants that cause the memory use, and raises the
// thresholds for the other tenants.
//
// Memory use is the live heap after the last garbage collection plus the runtime's overhead. The
// rest of the budget is headroom for garbage. The collector runs more often as that headroom
// shrinks, which is the reason for the margins.
//
// Within the budget, the memory of reads and of background work causes no refusal. Refusing writes would not end that
// work sooner, and a node whose series fit would refuse writes at every compaction. Nor does garbage cause one: the
// guard confirms a high reading with a collection of its own; see heapMeter.
//
// While it refuses requests, the guard triggers garbage collections, because an idle process would
// not run any. Each restriction is lifted memory.RefusalHysteresis below its threshold. Writes are also
// accepted again after refusalHold below their limit, because a node whose series fit may never use less.
type memoryGuard struct {
	budget      int64 // memory budget in bytes; 0 means no limit
	inUse       func(collect bool) int64
	transient   func() int64
	heads       Compactor // may be nil
	tenants     Throttler // may be nil
	clearCaches func()    // may be nil
	minInterval time.Duration
	log         *slog.Logger

	refusingSince    atomic.Pointer[time.Time] // nil while writes are accepted
	shortage         atomic.Pointer[Shortage]
	used             atomic.Int64
	state            atomic.Int32
	writeLimit       int64     // memory use from which all writes are refused
	overLimitAt      time.Time // when memory use, without background work, was last at writeLimit
	wantsCollection  bool      // whether the Throttler waits for a garbage collection
	collected        time.Time // when the garbage collector was last triggered
	collectionTook   time.Duration
	confirmed        int64         // lowest memory use since then
	closed, rejected atomic.Uint64 // how often memory pressure started, and how many requests were refused because of it
}

const (
	memoryFree  int32 = iota // writes from senders and shares from other members are accepted
	memoryTight              // writes from senders are refused, but shares from other members are accepted
	memoryFull               // writes from senders and shares from other members are refused
)

const (
	memoryTick = 100 * time.Millisecond
	// collectEvery is the minimum interval between forced garbage collections, which limits their
	// cost. Only a steep rise of memory use is confirmed sooner.
	collectEvery = 2 * time.Second
	// refusalHold covers two forced garbage collections, which confirm that a peak has ended.
	refusalHold = 5 * time.Second
	// collectionShare limits them to this fraction of the time while some tenants are still served.
	collectionShare = 20
	// confirmationShare does the same for the collections that confirm a high reading.
	confirmationShare = 5
	// compactPause is the pause between two rounds of compactions. It is longer than memoryTick, so that
	// each round knows the effect of the last.
	compactPause = 500 * time.Millisecond
	// inOrderAfter is how long writes are refused before in-order heads are compacted. That frees only
	// the series that have ended, so it is the last resort, and a large query does not cause it.
	inOrderAfter = time.Minute
)

// A Compactor frees memory by writing samples to blocks. Each method compacts one head, and returns an
// estimate of the bytes freed, or 0 if it has compacted nothing. Heads that use fewer than worthwhile
// bytes are compacted only rarely. It is implemented by tsdb.Relief.
type Compactor interface {
	// CompactOutOfOrder compacts the largest out-of-order head. Unless urgent is set, it does nothing
	// while all of them together use fewer than worthwhile bytes.
	CompactOutOfOrder(ctx context.Context, worthwhile int64, urgent bool) (freed int64)
	// CompactInOrder compacts the largest in-order head.
	CompactInOrder(ctx context.Context, worthwhile int64) (freed int64)
}

var (
	errMemoryTight = errors.New("most of its memory budget is in use")
	errMemoryFull  = errors.New("its memory budget is used up")
)

func newMemoryGuard(cfg Config, log *slog.Logger) *memoryGuard {
	m := &memoryGuard{budget: cfg.MemoryBudget, inUse: cfg.MemoryInUse, heads: cfg.Heads, tenants: cfg.Tenants, minInterval: cfg.MinMemoryInterval, log: log}
	m.writeLimit = memory.Tight.Of(m.budget)
	m.clearCaches = cfg.ClearCaches
	m.transient = cfg.TransientMemory
	if m.transient == nil {
		m.transient = func() int64 { return 0 }
	}
	if m.inUse == nil {
		m.inUse = new(heapMeter).inUse
	}
	return m
}

// RefusesWrites returns an error while no writes are accepted.
func (m *memoryGuard) RefusesWrites() error {
	if m.state.Load() == memoryFree {
		return nil
	}
	m.rejected.Add(1)
	return fmt.Errorf("%w: %w", gate.ErrOverloaded, m.why(errMemoryTight))
}

// RefusesShares returns an error while no shares are accepted.
func (m *memoryGuard) RefusesShares() error {
	if m.state.Load() != memoryFull {
		return nil
	}
	m.rejected.Add(1)
	return fmt.Errorf("%w: %w", gate.ErrOverloaded, m.why(errMemoryFull))
}

func (m *memoryGuard) why(err error) error {
	return fmt.Errorf("this node uses %d MiB of %d MiB: %w", m.used.Load()>>20, m.budget>>20, err)
}

// Run monitors memory use, and compacts heads while it is high, until ctx is done.
func (m *memoryGuard) Run(ctx context.Context) {
	if m.budget <= 0 {
		return
	}
	var compacting sync.WaitGroup
	defer compacting.Wait()
	if m.heads != nil {
		compacting.Go(func() { m.runCompactions(ctx) })
	}
	for {
		m.Check(time.Now())
		select {
		case <-time.After(m.pause(memoryTick)):
		case <-ctx.Done():
			m.state.Store(memoryFree) // stop refusing requests, because nothing measures memory after Run returns
			return
		}
	}
}

// pause returns the time until the next round. It is longer while the process cannot reach any threshold within that
// time, because waking up is much of an idle node's CPU time.
func (m *memoryGuard) pause(usual time.Duration) time.Duration {
	const fastestGrowth = 2 << 20 // bytes per millisecond
	safe := time.Duration((memory.Calm.Of(m.budget)-m.used.Load())/fastestGrowth) * time.Millisecond
	return max(min(safe, time.Second), usual, m.minInterval)
}

func (m *memoryGuard) runCompactions(ctx context.Context) {
	for {
		select {
		case <-time.After(m.pause(compactPause)):
		case <-ctx.Done():
			return
		}
		compacted := m.tenants != nil && m.tenants.Maintain(ctx)
		if (compacted || m.compact(ctx) > 0) && ctx.Err() == nil {
			m.inUse(true) // the freed memory counts only after a garbage collection
		}
	}
}

// compact runs one round of compactions if memory use is high, and returns an estimate of the bytes
// freed. A round frees about twice memory.WorthCompacting from each kind of head, or one larger head.
func (m *memoryGuard) compact(ctx context.Context) (freed int64) {
	since := m.refusingSince.Load()
	if since == nil && m.used.Load() < memory.CompactLate.Of(m.budget) {
		return 0
	}
	worthwhile := memory.WorthCompacting.Of(m.budget)
	repeat := func(compact func() int64) (sum int64) {
		for n := int64(1); n > 0 && sum < 2*worthwhile && ctx.Err() == nil; sum += n {
			n = compact()
		}
		return sum
	}
	urgent := since != nil || m.lasting(m.used.Load()) >= memory.Tight.Of(m.budget)
	freed = repeat(func() int64 { return m.heads.CompactOutOfOrder(ctx, worthwhile, urgent) })
	if since != nil && time.Since(*since) >= inOrderAfter {
		freed += repeat(func() int64 { return m.heads.CompactInOrder(ctx, worthwhile) })
	}
	return freed
}

// Check measures memory use and updates the guard's state.
func (m *memoryGuard) Check(now time.Time) {
	was := m.state.Load()
	used := m.inUse(false)
	if m.clearCaches != nil && used >= memory.ClearCaches.Of(m.budget) {
		m.clearCaches()
	}
	unconfirmed := m.unconfirmed(used)
	used -= unconfirmed
	if m.needsCollection(now, used, unconfirmed, was) {
		used = m.inUse(true)
		m.collected, m.collectionTook = now, time.Since(now)
	}
	m.confirmed = m.lasting(used)
	m.used.Store(used)
	if m.tenants != nil {
		m.writeLimit, m.wantsCollection = m.tenants.Update(used)
	}
	if m.lasting(used) >= m.writeLimit {
		m.overLimitAt = now
	}
	is := m.stateFor(now, used, was)
	m.recordShortage(now, is)
	if is == was {
		return
	}
	m.state.Store(is)
	if was == memoryFree {
		m.closed.Add(1)
		m.refusingSince.Store(new(now))
	} else if is == memoryFree {
		m.refusingSince.Store(nil)
	}
	m.logChange(was, is, used)
}

// unconfirmed returns the part of a reading that may be garbage, and on which the guard must not act yet. memory.Tight
// is the lowest threshold at which any write is refused. Above the budget, there is no time to lose.
func (m *memoryGuard) unconfirmed(used int64) int64 {
	lasting := m.lasting(used)
	if lasting < memory.Tight.Of(m.budget) || used >= m.budget {
		return 0
	}
	return max(lasting-m.confirmed, 0)
}

// needsCollection reports whether the guard must collect the garbage now.
func (m *memoryGuard) needsCollection(now time.Time, used, unconfirmed int64, was int32) bool {
	pause := now.Sub(m.collected)
	stackNoise := memory.StackNoise.Of(m.budget)
	switch {
	case unconfirmed >= memory.SteepRise.Of(m.budget): // probably a flood of series
		return true
	case pause < collectEvery:
		return false
	case was != memoryFree && m.stateFor(now, used, was) == was:
		return true
	case unconfirmed > stackNoise || (unconfirmed > 0 && m.confirmed < memory.Tight.Of(m.budget)):
		return pause >= confirmationShare*m.collectionTook
	default:
		return m.wantsCollection && pause >= collectionShare*m.collectionTook
	}
}

// lasting returns the part of the memory use that counts for refusals.
func (m *memoryGuard) lasting(used int64) int64 {
	if used >= m.budget {
		return used
	}
	return used - min(m.transient(), memory.Transient.Of(m.budget))
}

// stateFor returns the state for the given memory use in bytes. Because of hysteresis, the result
// depends on the previous state.
func (m *memoryGuard) stateFor(now time.Time, used int64, was int32) int32 {
	lasting := m.lasting(used)
	holds := was != memoryFree && now.Sub(m.overLimitAt) < refusalHold
	shareLimit := max(memory.RefuseMembers.Of(m.budget), m.writeLimit)
	hysteresis := memory.RefusalHysteresis.Of(m.budget)
	switch {
	case lasting >= shareLimit || (was == memoryFull && lasting >= shareLimit-hysteresis):
		return memoryFull
	case lasting >= m.writeLimit || (holds && lasting >= m.writeLimit-hysteresis):
		return memoryTight
	default:
		return memoryFree
	}
}

func (m *memoryGuard) logChange(was, is int32, used int64) {
	if is < was {
		m.log.Info("memory budget: "+stateTexts[is], "held", used, "budget", m.budget)
		return
	}
	m.log.Warn("memory budget: "+stateTexts[is], "held", used, "budget", m.budget,
		"next", "the node compacts its heads; if this recurs, reduce the series or queries on this node, or raise --memory-budget")
}

var stateTexts = [...]string{
	memoryFree:  "usage is below the limit again, accepting writes",
	memoryTight: "nearly exhausted, refusing writes with 503",
	memoryFull:  "exhausted, refusing writes and replication from other nodes",
}

func (m *memoryGuard) register(reg prometheus.Registerer) {
	reg.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "muster_ingest_memory_budget_bytes", Help: "Memory that this process may use; 0 if there is no budget.",
		}, func() float64 { return float64(m.budget) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "muster_ingest_memory_held_bytes", Help: "Memory in use by this process, excluding garbage. Tenants that grow are throttled from half of the budget, and writes are refused from three quarters.",
		}, func() float64 { return float64(m.used.Load()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "muster_ingest_memory_shut_total", Help: "Number of times that this node started refusing writes because it was low on memory.",
		}, func() float64 { return float64(m.closed.Load()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "muster_ingest_memory_refused_total", Help: "Writes and shares refused because this node was low on memory.",
		}, func() float64 { return float64(m.rejected.Load()) }),
	)
}
