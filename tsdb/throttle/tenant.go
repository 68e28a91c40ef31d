package throttle

import (
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/tsdb/memory"
)

// A Head is the in-memory part of a tenant's storage.
type Head interface {
	// Size must not block.
	Size() Size
	// Compact writes the head to blocks, and reports whether it did.
	Compact(context.Context) bool
	// Growth returns the metric and the label that have grown. Either may be empty.
	Growth(context.Context, Cause) (metric, label string)
}

// Size is an estimate of a head's memory.
type Size struct {
	Series int64
	// Bytes includes labels and histogram buckets. HistogramBytes is the part for the buckets.
	Bytes, HistogramBytes int64
	// LateBytes is the memory of out-of-order samples, which is not part of Bytes.
	LateBytes int64
}

// A Tenant limits the growth of one tenant's head. A nil Tenant imposes no limit.
type Tenant struct {
	governor *Governor
	name     string

	limit        atomic.Int64 // size from which growth is refused
	arrivalLimit atomic.Int64 // replaces limit while the tenant's series move to this node
	confined     atomic.Bool
	// Appends set these flags, and the next update clears them.
	refused, arrived atomic.Bool

	// Governor.mu guards the remaining fields.
	head           Head // nil while the tenant is closed
	size           Size
	usualSeries    int64
	usualHistogram int64 // Size.HistogramBytes when the tenant last had no more than its usual size
	history        history
	usual, peak    int64 // results of history.sizes
	free           int64 // size up to which growth is not charged to the allowance
	allowance      int64 // in bytes; negative after an append has exceeded it
	surge          int64 // recent growth in bytes beyond the rate of an allowance
	stoppedFor     Cause // empty unless all writes are refused
	compacting     bool
	report         Report

	activeAt, arrivedAt, refusedAt, stoppedAt, describedAt, compactedAt, confinedUntil time.Time
}

// MayGrow reports whether a head of the given size in bytes may grow.
func (t *Tenant) MayGrow(size int64) bool {
	if t == nil || size < t.limit.Load() {
		return true
	}
	limit := t.arrivalLimit.Load()
	if size >= limit || !t.governor.cfg.Arriving(t.name) {
		return false
	}
	t.arrived.Store(true)
	t.limit.Store(limit)
	return true
}

// Refuse records that samples were refused because the head may not grow, and returns the error for their sender.
func (t *Tenant) Refuse() error {
	t.refused.Store(true)
	return t.refusal(Series)
}

// IsConfined reports whether the head is compacted whenever it reaches its limit.
func (t *Tenant) IsConfined() bool { return t != nil && t.confined.Load() }

// UsualSeries returns how many series the tenant had before it began to grow.
func (t *Tenant) UsualSeries() int64 {
	t.governor.mu.Lock()
	defer t.governor.mu.Unlock()
	return t.usualSeries
}

// Close stops the measurement of a head. It may be called more than once.
func (t *Tenant) Close(head Head) {
	if t == nil {
		return
	}
	t.governor.mu.Lock()
	defer t.governor.mu.Unlock()
	if t.head == head {
		t.head = nil
	}
}

// excess returns by how many bytes the tenant exceeds its usual size.
func (t *Tenant) excess() int64 { return t.size.Bytes - t.usual }

// measure reads the head's size, and charges its growth to the allowance. It returns the growth in bytes.
func (t *Tenant) measure(now time.Time) (grown int64) {
	before := t.size.Bytes
	t.size = Size{}
	if t.head != nil {
		t.size = t.head.Size()
	}
	t.allowance -= max(t.size.Bytes-t.free, 0)
	if t.arrived.Swap(false) {
		t.arrivedAt = now
		t.allowance = t.governor.parts(memory.Allowance)
	}
	if t.refused.Swap(false) {
		t.refusedAt, t.arrivedAt = now, time.Time{}
	}
	if t.size.Series > 0 {
		t.activeAt = now
	}
	t.confined.Store(now.Before(t.confinedUntil))
	grown = max(t.size.Bytes-before, 0)
	t.surge += grown
	return grown
}

// age adds the current size to the history, which is frozen while the tenant is throttled. A size becomes usual at
// once if memory is plentiful or a slot move has ended, but not in the middle of fast growth.
func (t *Tenant) age(now time.Time, calm bool, elapsed time.Duration) {
	burst := t.governor.parts(memory.Allowance)
	t.surge = min(max(t.surge-t.governor.refill(elapsed), 0), burst*3/2)
	if !t.arrivedAt.IsZero() && now.Sub(t.arrivedAt) >= ArrivalTime {
		t.arrivedAt, calm = time.Time{}, true
	}
	if !t.IsConfined() && !t.isBlamed(now) {
		t.history.record(t.size.Bytes, calm && t.surge < burst, elapsed)
	}
	t.usual, t.peak = t.history.sizes()
	if t.excess() < burst && !t.IsConfined() {
		t.usualSeries = t.size.Series
	}
	if t.excess() <= 0 {
		t.usualHistogram = t.size.HistogramBytes
	}
}

// growthCause returns the larger part of the tenant's growth.
func (t *Tenant) growthCause() Cause {
	if grown := t.size.HistogramBytes - t.usualHistogram; grown > 0 && 2*grown > t.excess() {
		return Histograms
	}
	return Series
}

// setLimits decides how far the head may grow until the next update.
func (t *Tenant) setLimits(now time.Time, p pressure) {
	if !p.shared {
		t.free = math.MaxInt64
		t.limit.Store(math.MaxInt64)
		return
	}
	size := t.size.Bytes
	t.allowance = min(t.allowance, p.burst)
	t.free = max(t.usual+p.tolerance, size+p.belowCeiling)
	if p.used >= t.governor.parts(memory.RefuseWithCause) {
		t.free = size
	}
	if t.IsConfined() {
		t.limit.Store(t.free)
		t.arrivalLimit.Store(0)
		return
	}
	t.free = max(t.free, min(t.peak, size+p.belowTight)) // series that return after a compaction
	t.limit.Store(t.free + max(t.allowance, 0))
	if p.blames && now.Sub(t.report.At) >= throttledFor && !t.isBlamed(now) { // another tenant has used the room
		t.arrivalLimit.Store(size + p.belowCritical)
	} else {
		t.arrivalLimit.Store(size + p.belowTight)
	}
}

// decideStop decides whether all of the tenant's writes are refused.
func (t *Tenant) decideStop(now time.Time, p pressure) {
	if t.compacting && t.stoppedFor != "" {
		return
	}
	wasStopped := t.isStoppedForGrowth()
	switch {
	case !p.shared || !p.tight:
		t.stoppedFor = ""
	case t.excess() >= p.burst && t.isBlamed(now):
		t.stoppedFor = t.growthCause()
	case t.size.LateBytes >= p.backlog:
		t.stoppedFor = Backlog
	default:
		t.stoppedFor = ""
	}
	if !wasStopped {
		t.stoppedAt = now
	}
}

func (t *Tenant) isStoppedForGrowth() bool { return t.stoppedFor != "" && t.stoppedFor != Backlog }

// isBlamed reports whether the tenant is being refused for its growth.
func (t *Tenant) isBlamed(now time.Time) bool {
	return t.isStoppedForGrowth() || now.Sub(t.refusedAt) < blamedFor
}
