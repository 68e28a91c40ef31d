package throttle

import (
	"cmp"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/tsdb/memory"
)

const (
	// ArrivalTime is how long after a slot's move its active series have all sent a sample.
	ArrivalTime = 5 * time.Minute
	// blamedFor is how long after a refusal a tenant counts as a cause of the memory use.
	blamedFor = 15 * time.Second
	// activeFor is how long a tenant counts as present after its head was emptied.
	activeFor = 10 * time.Minute
	// pausePerHundred spaces out the updates of hundreds of tenants while memory is plentiful.
	pausePerHundred = 250 * time.Millisecond
	// collectedWithin is the time after which freed memory no longer appears as used.
	collectedWithin = 30 * time.Second
)

// Config configures a Governor.
type Config struct {
	// Node is this node's name in messages.
	Node string
	// Budget is the node's memory budget in bytes. It must be positive.
	Budget int64
	// File keeps the usual sizes across restarts.
	File string
	// Reads returns the part of the memory use that belongs to queries.
	Reads func() int64
	// Arriving reports whether series that a tenant already has may be arriving on this node, because
	// slots have moved.
	Arriving func(tenant string) bool
	// Collections returns the number of garbage collections so far. Default: that of the Go runtime.
	Collections func() uint64
	Log         *slog.Logger
}

// A Governor decides which tenants are throttled. Its user calls Update several times per second, and
// Maintain from another goroutine.
type Governor struct {
	cfg       Config
	published atomic.Pointer[decisions]

	// Only New and Maintain use these fields.
	saved   savedSizes
	savedAt time.Time

	mu           sync.Mutex
	tenants      map[string]*Tenant
	trustsReplay bool // whether no sizes were saved, so that the sizes after a WAL replay are usual
	pressure     pressure
	collections  uint64
	uncollected  int64 // growth since the last garbage collection, which the measured memory use omits
	compacting   bool

	updatedAt, tightSince, causedAt, stoppedAt, compactedAt time.Time
}

// pressure is the node's situation at an update. Sizes are in bytes.
type pressure struct {
	shared          bool // whether more than one tenant has series
	tight, critical bool
	blames          bool // whether a tenant is being refused for its growth
	used            int64
	// Free memory below memory.LimitGrowth, memory.Tight and memory.Critical.
	belowCeiling, belowTight, belowCritical int64

	tolerance int64 // growth beyond the usual size that needs no allowance
	burst     int64 // largest allowance
	backlog   int64 // memory of late samples from which a tenant is stopped
}

// totals summarizes the tenants.
type totals struct {
	bytes, excess, largestExcess, largestBacklog int64
	active, grown, blamed                        int64 // numbers of tenants
}

// New returns a Governor with the saved usual sizes.
func New(cfg Config) *Governor {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.Collections == nil {
		cfg.Collections = memory.Collections
	}
	g := &Governor{cfg: cfg, tenants: map[string]*Tenant{}, updatedAt: time.Now()}
	g.published.Store(&decisions{})
	g.load()
	return g
}

func (g *Governor) parts(f memory.Fraction) int64 { return f.Of(g.cfg.Budget) }

// refill returns the growth in bytes that an allowance permits in the given time.
func (g *Governor) refill(d time.Duration) int64 {
	return int64(float64(g.parts(memory.AllowancePerMinute)) * d.Minutes())
}

// negligible returns a size that never matters.
func (g *Governor) negligible() int64 { return max(g.parts(memory.Negligible), 1) }

// smallBacklog returns the least memory of late samples that can be a cause. It is low because the estimate
// omits the overhead of each series' first late sample.
func (g *Governor) smallBacklog() int64 { return 3 * g.negligible() }

// Open starts to measure a head whose WAL has been replayed. A nil Governor returns nil.
func (g *Governor) Open(name string, head Head) *Tenant {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	size := head.Size()
	t := g.tenants[name]
	switch {
	case t == nil && g.trustsReplay:
		t = g.add(name, size.Bytes)
	case t == nil:
		t = g.add(name, 0)
	}
	t.head, t.size = head, size
	if size.Series > 0 {
		t.usualSeries = min(size.Series, t.usual/max(size.Bytes/size.Series, 1))
	}
	// The last update has not measured this head.
	g.pressure.belowCeiling = max(g.pressure.belowCeiling-size.Bytes, 0)
	g.pressure.belowTight = max(g.pressure.belowTight-size.Bytes, 0)
	g.pressure.belowCritical = max(g.pressure.belowCritical-size.Bytes, 0)
	g.shareAfterReplay(t)
	p := g.pressure
	if sole := g.published.Load().sole; sole != "" && sole != name {
		p.shared = true
	}
	t.setLimits(time.Now(), p)
	return t
}

// shareAfterReplay limits all tenants once a second head has series, instead of from the next update on.
func (g *Governor) shareAfterReplay(opened *Tenant) {
	measured := g.pressure.burst > 0
	if g.pressure.shared || !measured || opened.size.Series == 0 {
		return
	}
	for _, t := range g.tenants {
		if t != opened && t.size.Series > 0 {
			g.pressure.shared = true
			t.setLimits(time.Now(), g.pressure)
		}
	}
}

func (g *Governor) add(name string, usual int64) *Tenant {
	t := &Tenant{governor: g, name: name, usual: usual, allowance: g.parts(memory.Allowance)}
	t.history.record(usual, true, 0)
	g.tenants[name] = t
	return t
}

// Update takes the node's memory use as of the last garbage collection. It returns the memory use from which the
// writes of all tenants must be refused, and whether a decision is waiting for the next collection.
func (g *Governor) Update(used int64) (writeLimit int64, collect bool) {
	reads := g.cfg.Reads()
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	elapsed := now.Sub(g.updatedAt)
	if elapsed < min(time.Duration(len(g.tenants)/100)*pausePerHundred, time.Second) && max(used, g.pressure.used)+g.uncollected < g.parts(memory.Calm) {
		return g.writeLimit(now), false
	}
	g.updatedAt = now

	sum := g.measure(now)
	base := max(used-reads+g.uncollected, sum.bytes)
	if used < g.cfg.Budget { // within the budget, queries stop no tenant
		used -= min(reads, g.parts(memory.Transient))
	}
	p := g.pressureOf(now, used, base, sum)
	if !g.pressure.tight {
		g.tightSince = now
	}
	g.pressure = p
	for name, t := range g.tenants {
		t.age(now, base < g.parts(memory.Calm), elapsed)
		if !p.tight {
			t.allowance = min(t.allowance+g.refill(elapsed), p.burst)
		}
		t.decideStop(now, p)
		t.setLimits(now, p)
		if t.head == nil && t.peak < g.negligible() && now.Sub(t.activeAt) > activeFor {
			delete(g.tenants, name)
		}
	}
	if sum.largestExcess >= g.parts(memory.Allowance) || sum.largestBacklog >= g.smallBacklog() || sum.isCrowd() {
		g.causedAt = now
	}
	d := g.publish(now, sum)
	if len(d.stopped) > 0 {
		g.stoppedAt = now
	}
	collect = len(d.stopped) > 0 || p.shared && !p.tight && used+g.uncollected >= g.parts(memory.Tight)
	return g.writeLimit(now), collect && !g.compacting
}

func (g *Governor) measure(now time.Time) (sum totals) {
	if n := g.cfg.Collections(); n != g.collections {
		g.collections = n
		g.uncollected = 0
	}
	for _, t := range g.tenants {
		g.uncollected += t.measure(now)
		sum.bytes += t.size.Bytes
		sum.largestExcess = max(sum.largestExcess, t.excess())
		sum.largestBacklog = max(sum.largestBacklog, t.size.LateBytes)
		if now.Sub(t.activeAt) < activeFor {
			sum.active++
		}
		if t.isBlamed(now) {
			sum.blamed++
		}
		if t.excess() >= g.negligible() {
			sum.grown++
			sum.excess += t.excess()
		}
	}
	return sum
}

// isCrowd reports whether many tenants have grown, and none stands out. Their full allowances would not fit.
func (s totals) isCrowd() bool { return s.excess > 4*s.largestExcess }

// pressureOf evaluates the measured memory use, and base, which also includes the growth since the measurement.
func (g *Governor) pressureOf(now time.Time, used, base int64, sum totals) pressure {
	p := pressure{
		shared:        sum.active > 1,
		tight:         used >= g.parts(memory.Tight) || g.pressure.tight && used >= g.parts(memory.Tight-memory.TightHysteresis),
		critical:      used >= g.parts(memory.Critical) && !g.isFreeing(now),
		belowCeiling:  max(g.parts(memory.LimitGrowth)-base, 0),
		belowTight:    max(g.parts(memory.Tight)-base, 0),
		belowCritical: max(g.parts(memory.Critical)-base, 0),
		blames:        sum.blamed > 0,
		used:          used,
		tolerance:     max(g.parts(memory.Allowance), (g.parts(memory.RefuseWithCause)-base)/8),
		burst:         g.parts(memory.Allowance),
		backlog:       max(g.parts(memory.Allowance), sum.largestBacklog/4),
	}
	if p.critical && !p.blames {
		p.backlog = max(g.smallBacklog(), sum.largestBacklog/4)
	}
	if used >= g.parts(memory.Critical) && sum.isCrowd() { // the tenants share half of the remaining memory
		p.burst = g.parts(memory.RefuseWithCause-memory.Critical) / 2 / sum.grown
		p.tolerance = p.burst
	}
	return p
}

// isFreeing reports whether the memory use includes a compaction or its garbage.
func (g *Governor) isFreeing(now time.Time) bool {
	return g.compacting || now.Sub(g.compactedAt) < collectedWithin
}

func (g *Governor) writeLimit(now time.Time) int64 {
	switch {
	case !g.pressure.shared:
		return g.parts(memory.Tight)
	case g.isFreeing(now) || now.Sub(g.stoppedAt) < collectedWithin:
		return g.parts(memory.RefuseWhileFreeing)
	case now.Sub(g.causedAt) < collectedWithin:
		return g.parts(memory.RefuseWithCause)
	default:
		return g.parts(memory.RefuseWithoutCause)
	}
}
