package admit

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/ingest/gate"
)

// A Throttler refuses the tenants that fill the memory, so that the others can continue. It is implemented by
// throttle.Governor, which documents the methods.
type Throttler interface {
	Update(used int64) (writeLimit int64, collect bool)
	Maintain(context.Context) (compacted bool)
	Refuses(tenant string) error
	RefusesAll() bool
	Spares(tenant string) bool
	Largest() string
}

// RefusesWritesOf is like RefusesWrites for a known tenant.
func (m *memoryGuard) RefusesWritesOf(tenant string) error {
	if m.state.Load() == memoryTight && m.tenants != nil && m.tenants.Spares(tenant) {
		return nil
	}
	return m.RefusesWrites()
}

// Throttles returns an error that wraps gate.ErrThrottled while all writes of a tenant are refused
// because of its own memory use.
func (m *memoryGuard) Throttles(tenant string) error {
	if m.tenants == nil {
		return nil
	}
	if err := m.tenants.Refuses(tenant); err != nil {
		m.rejected.Add(1)
		return gate.Throttled(err)
	}
	return nil
}

// A Shortage is a period in which a node refuses the writes of all tenants for lack of memory.
type Shortage struct {
	// Ended is the zero time while the shortage lasts.
	Ended time.Time
	// RefusesShares is true if replication from other nodes is refused too.
	RefusesShares bool
	// LargestTenant used the most memory when the shortage began. It may be empty.
	LargestTenant string
}

// LastShortage returns the current or last shortage, or nil if there was none.
func (m *memoryGuard) LastShortage() *Shortage { return m.shortage.Load() }

func (m *memoryGuard) recordShortage(now time.Time, state int32) {
	refusesShares := state == memoryFull || m.tenants != nil && m.tenants.RefusesAll()
	short := refusesShares || state == memoryTight
	last := m.shortage.Load()
	var next Shortage
	switch {
	case last != nil && last.Ended.IsZero():
		next = *last
	case !short:
		return
	case m.tenants != nil:
		next.LargestTenant = m.tenants.Largest()
	}
	next.RefusesShares = refusesShares
	if !short {
		next.Ended = now
	}
	m.shortage.Store(&next)
}
