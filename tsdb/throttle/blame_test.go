package throttle

import (
	"context"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/memory"
)

// Levels of memory use, in 64ths of the budget.
const (
	criticalParts = int64(memory.Critical)
	isolatedParts = int64(memory.RefuseWithCause)
	allParts      = 64
)

// sixtyFourth is that part of a steppedNode's budget.
const sixtyFourth = 64 << 20

// A steppedNode uses the memory of its heads, and four parts for itself.
type steppedNode struct {
	*Governor
	heads      []*steppedHead
	arriving   string
	ticks      uint64
	refusesAll bool // whether the memory use has ever reached the write limit
}

// A steppedHead grows to its wanted size as fast as it may, by at most one part per second.
type steppedHead struct {
	*Tenant
	bytes, late, wanted   int64
	refusals, compactions int
	duringCompaction      func()
}

func (h *steppedHead) Size() Size {
	return Size{Series: h.bytes >> 10, Bytes: h.bytes, LateBytes: h.late}
}

func (*steppedHead) Growth(context.Context, Cause) (metric, label string) { return "", "" }

func (h *steppedHead) Compact(context.Context) bool {
	if h.duringCompaction != nil {
		h.duringCompaction()
	}
	h.bytes, h.late = 0, 0
	h.compactions++
	return true
}

func (h *steppedHead) write() {
	if h.governor.Refuses(h.name) != nil {
		h.refusals++
		return
	}
	for end := min(h.wanted, h.bytes+sixtyFourth); h.bytes < end; h.bytes += sixtyFourth / 64 {
		if !h.MayGrow(h.bytes) {
			_ = h.Refuse()
			h.refusals++
			return
		}
	}
}

func withSteppedNode(t *testing.T, f func(*testing.T, *steppedNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := &steppedNode{}
		n.Governor = New(Config{
			Node: "n1", Budget: allParts * sixtyFourth, File: filepath.Join(t.TempDir(), "usual.json"),
			Reads:       func() int64 { return 0 },
			Arriving:    func(tenant string) bool { return tenant == n.arriving },
			Collections: func() uint64 { return n.ticks },
		})
		f(t, n)
	})
}

func (n *steppedNode) tenant(name string, parts int64) *steppedHead {
	h := &steppedHead{wanted: parts * sixtyFourth}
	h.Tenant = n.Open(name, h)
	n.heads = append(n.heads, h)
	return h
}

func (n *steppedNode) used() int64 {
	sum := int64(4 * sixtyFourth)
	for _, h := range n.heads {
		sum += h.bytes + h.late
	}
	return sum
}

func (n *steppedNode) tick() {
	time.Sleep(time.Second)
	n.ticks++
	if limit, _ := n.Update(n.used()); n.used() >= limit {
		n.refusesAll = true
		return
	}
	for _, h := range n.heads {
		h.write()
	}
}

func (n *steppedNode) run(d time.Duration) {
	for range d / time.Second {
		n.tick()
		n.Maintain(context.Background())
	}
}

func (n *steppedNode) runUntilStopped(t *testing.T, h *steppedHead) {
	for began := time.Now(); n.Refuses(h.name) == nil; n.run(time.Second) {
		require.Less(t, time.Since(began), time.Hour)
	}
}

func TestSeriesThatArrivedWithSlotsAreNotBlamedLater(t *testing.T) {
	withSteppedNode(t, func(t *testing.T, n *steppedNode) {
		n.arriving = "steady"
		steady, noisy := n.tenant("steady", 38), n.tenant("noisy", 1)
		n.run(5 * time.Minute)
		n.arriving = ""
		n.run(10 * time.Minute)
		require.Zero(t, steady.refusals)

		for range 5 {
			noisy.wanted += sixtyFourth
			n.run(time.Minute)
		}
		n.run(10 * time.Minute)
		require.Zero(t, steady.compactions+steady.refusals, "the steady tenant had %d compactions and %d refusals, the noisy tenant %d compactions",
			steady.compactions, steady.refusals, noisy.compactions)
	})
}

func TestSlotsThatArriveDuringAnExplosionAreNotBlamed(t *testing.T) {
	withSteppedNode(t, func(t *testing.T, n *steppedNode) {
		steady := n.tenant("steady", 12)
		n.run(time.Minute)
		n.runUntilStopped(t, n.tenant("noisy", 1000))

		n.arriving, steady.wanted = "steady", 15*sixtyFourth
		n.run(3 * time.Minute)
		require.Zero(t, steady.refusals)
	})
}

func TestAConfinedTenantsBacklogIsStoppedDuringItsCompaction(t *testing.T) {
	withSteppedNode(t, func(t *testing.T, n *steppedNode) {
		n.tenant("steady", 12)
		n.run(time.Minute)
		noisy := n.tenant("noisy", 1000)
		n.runUntilStopped(t, noisy)
		n.run(compactAfter + time.Second)
		require.True(t, noisy.IsConfined())

		noisy.duringCompaction = func() { // it waits for another tenant's scheduled compaction
			for range 180 {
				n.tick()
				if n.Refuses("noisy") == nil && !n.refusesAll {
					noisy.late += sixtyFourth / 4
				}
			}
			require.Less(t, n.used()/sixtyFourth, isolatedParts)
		}
		n.run(2 * compactAfter)
		require.Greater(t, noisy.compactions, 1)
	})
}

// Each explosion becomes usual while memory is plentiful, and the usual sizes exceed the budget together.
func TestARepeatedExplosionDoesNotStopAllTenants(t *testing.T) {
	withSteppedNode(t, func(t *testing.T, n *steppedNode) {
		n.tenant("steady", 2)
		noisy := []*steppedHead{n.tenant("dev", 0), n.tenant("staging", 0), n.tenant("production", 0)}
		for _, h := range noisy {
			h.wanted = 1000 * sixtyFourth
			n.runUntilStopped(t, h)
			h.wanted = sixtyFourth / 8
			n.run(15 * time.Minute)
		}
		require.False(t, n.refusesAll)

		for _, h := range noisy {
			h.wanted = 1000 * sixtyFourth
		}
		n.run(time.Minute)
		require.False(t, n.refusesAll, "%d parts are used, and %d tenants are stopped", n.used()/sixtyFourth, len(n.published.Load().stopped))
	})
}

func TestAnExplosionBesideATenantThatReturnsToItsUsualSizeDoesNotStopAllTenants(t *testing.T) {
	withSteppedNode(t, func(t *testing.T, n *steppedNode) {
		n.tenant("small", 1)
		steady := n.tenant("steady", 16)
		n.run(time.Minute)
		steady.bytes, steady.wanted = sixtyFourth, sixtyFourth // a scheduled compaction between two batch jobs
		noisy := n.tenant("noisy", 40)
		n.run(15 * time.Minute)
		require.Equal(t, noisy.wanted, noisy.bytes)

		steady.wanted = 16 * sixtyFourth
		n.run(time.Minute)
		require.False(t, n.refusesAll, "the noisy tenant's ended series were not compacted in time")
	})
}

func TestAFewLateSamplesAreNotBlamedForAnotherTenantsGrowth(t *testing.T) {
	withSteppedNode(t, func(t *testing.T, n *steppedNode) {
		steady := n.tenant("steady", 12)
		steady.late = sixtyFourth / 5
		n.run(time.Minute)
		n.runUntilStopped(t, n.tenant("noisy", 1000))

		n.Update(criticalParts * sixtyFourth) // requests and queries add to the heads
		require.NoError(t, n.Refuses("steady"))
	})
}
