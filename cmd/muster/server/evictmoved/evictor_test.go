package evictmoved

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
)

// Slots move in many steps. A tenant's series are evicted once, after the last step.
func TestMovedSeriesAreEvictedWhenSlotsStopMoving(t *testing.T) {
	began, key := time.Now(), tsdb.Key{Tenant: "a", Incarnation: 3}
	at := func(d time.Duration) time.Time { return began.Add(d) }
	m := moveTracker{quietTime: 30 * time.Second, maxDelay: 10 * time.Minute, tenants: map[tsdb.Key]*tenantMoves{}}
	due := func(d time.Duration, want bool) {
		t.Helper()
		keys := m.due(at(d), false)
		require.Equal(t, want, len(keys) == 1 && keys[0] == key, "after %v: %v", d, keys)
	}
	m.moved(key, movePosition{1, 1}, at(0))
	due(29*time.Second, false)
	m.moved(key, movePosition{1, 1}, at(29*time.Second)) // reporting the same slot move again does not postpone the eviction
	due(30*time.Second, true)
	m.failed(key, at(30*time.Second))
	due(31*time.Second, false)
	due(90*time.Second, true)
	m.evicted(key)
	due(time.Hour, false)

	// Slots that keep moving delay the eviction by at most maxDelay.
	for n := range uint64(61) {
		d := time.Hour + time.Duration(n)*10*time.Second
		m.moved(key, movePosition{1, 2 + n}, at(d))
		due(d, n == 60)
	}
	m.evicted(key)
	due(3*time.Hour, false)
	m.moved(key, movePosition{9, 1}, at(4*time.Hour)) // a slot move in another ring also leads to an eviction
	due(4*time.Hour, false)
	due(5*time.Hour, true)
	m.keepOnly(map[tsdb.Key]bool{key: true})
	due(5*time.Hour, true)
	m.keepOnly(nil) // the tenant was deleted
	due(5*time.Hour, false)
}
