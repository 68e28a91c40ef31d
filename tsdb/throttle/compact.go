package throttle

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/tsdb/memory"
)

const (
	// compactAfter lets short peaks pass without a compaction. It is also the pause between two compactions of a head.
	compactAfter = time.Minute
	// unthrottledPause is that pause for a tenant that is not throttled.
	unthrottledPause = 10 * time.Minute
	// The first confinement is short, because the tenant may fit now that its ended series are gone.
	firstConfinement, repeatedConfinement = 10 * time.Minute, time.Hour
)

// Maintain does the work that may block: it saves the usual sizes, finds out what has grown, and compacts
// a head if that is due. It reports whether it has compacted one. It must not be called concurrently.
func (g *Governor) Maintain(ctx context.Context) (compacted bool) {
	g.save()
	g.describeGrowth(ctx)
	t, head := g.beginCompaction(time.Now())
	if t == nil {
		return false
	}
	compacted = head.Compact(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.compacting, t.compacting = false, false
	t.compactedAt = time.Now()
	if compacted {
		g.compactedAt = t.compactedAt
	}
	return compacted
}

// beginCompaction returns the tenant with the most growth among those whose compaction is due, or nil.
func (g *Governor) beginCompaction(now time.Time) (*Tenant, Head) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.pressure.shared {
		return nil, nil
	}
	t := g.mostGrown(func(t *Tenant) bool { return g.isDue(t, now) })
	if t == nil {
		t = g.formerCause(now)
	}
	if t == nil {
		return nil, nil
	}
	if t.isStoppedForGrowth() && !t.IsConfined() {
		t.confine(now)
	}
	g.compacting, t.compacting = true, true
	return t, t.head
}

func (g *Governor) mostGrown(eligible func(*Tenant) bool) (found *Tenant) {
	for _, t := range g.tenants {
		if t.head != nil && eligible(t) && (found == nil || t.excess() > found.excess()) {
			found = t
		}
	}
	return found
}

func (g *Governor) isDue(t *Tenant, now time.Time) bool {
	switch {
	case now.Sub(t.compactedAt) < compactAfter:
		return false
	case t.IsConfined():
		// A tenant with a series limit keeps its last minutes in the head, so one compaction may not be enough.
		remains := g.pressure.tight && t.size.Series > 2*t.usualSeries
		return remains || t.isStoppedForGrowth() || t.refusedAt.After(t.compactedAt) && t.excess() > 0
	default:
		return t.isStoppedForGrowth() && (g.pressure.critical || now.Sub(t.stoppedAt) >= compactAfter)
	}
}

// formerCause returns the tenant that has grown the most, if memory stays tight although no tenant is
// stopped. Its growth has ended, and so may its series. Compacting its head refuses nothing.
// Shortly before all writes would be refused, a large tenant qualifies even without growth.
func (g *Governor) formerCause(now time.Time) *Tenant {
	p := g.pressure
	lasts := p.tight && now.Sub(g.tightSince) >= compactAfter
	if !lasts && !p.critical || g.isFreeing(now) || len(g.published.Load().stopped) > 0 {
		return nil
	}
	lastResort := lasts && p.used >= g.parts(memory.CompactLargest)
	return g.mostGrown(func(t *Tenant) bool {
		qualifies := t.excess() >= g.parts(memory.Allowance) || lastResort && t.size.Bytes >= p.used/4
		return qualifies && now.Sub(t.compactedAt) >= unthrottledPause
	})
}

func (t *Tenant) confine(now time.Time) {
	duration := firstConfinement
	if now.Sub(t.confinedUntil) < repeatedConfinement {
		duration = repeatedConfinement
	}
	t.confinedUntil = now.Add(duration)
	t.confined.Store(true)
	t.history.forgetGrowth()
}
