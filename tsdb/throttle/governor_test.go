package throttle

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
)

const (
	percent = 64 << 20 // of the budget
	tick    = time.Second
)

// modelHead is a head whose sender adds a fixed amount per minute, up to a target.
type modelHead struct {
	limits                *Tenant
	bytes, late           int64
	perMinute, target     int64
	refusals, compactions int
}

func (h *modelHead) Size() Size {
	return Size{Series: h.bytes / 1000, Bytes: h.bytes, LateBytes: h.late}
}

func (h *modelHead) Compact(context.Context) bool {
	h.bytes = 0
	h.compactions++
	return true
}

func (*modelHead) Growth(context.Context, Cause) (metric, label string) { return "requests", "url" }

func (h *modelHead) grow(perMinute, target int64) { h.perMinute, h.target = perMinute, target }

// modelNode is a node whose memory consists of heads and queries. It starts with a small steady tenant.
type modelNode struct {
	*Governor
	t        *testing.T
	heads    map[string]*modelHead
	reads    int64
	arriving bool
	// shortages counts the ticks in which all writes were refused.
	shortages int
}

func withNode(t *testing.T, test func(*testing.T, *modelNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := &modelNode{t: t, heads: map[string]*modelHead{}}
		n.Governor = New(Config{
			Node: "n1", Budget: 100 * percent, File: filepath.Join(t.TempDir(), "usual.json"),
			Reads:       func() int64 { return n.reads },
			Arriving:    func(string) bool { return n.arriving },
			Collections: func() uint64 { return uint64(time.Now().Unix()) },
		})
		n.add("small", 60*percent, percent)
		n.run(time.Minute)
		test(t, n)
	})
}

func (n *modelNode) add(name string, perMinute, target int64) *modelHead {
	h := &modelHead{perMinute: perMinute, target: target}
	h.limits = n.Open(name, h)
	n.heads[name] = h
	return h
}

// load adds a tenant that grows quickly to its size, and then only by its churn.
func (n *modelNode) load(name string, size int64) *modelHead {
	h := n.add(name, 100*percent, size)
	n.until(9*time.Minute, func() bool { return h.bytes >= size })
	n.run(time.Minute)
	h.grow(percent/20, 100*percent)
	h.refusals = 0
	return h
}

func (n *modelNode) restart() {
	n.Governor = New(n.cfg)
	for name, h := range n.heads {
		h.limits = n.Open(name, h)
	}
}

func (n *modelNode) used() int64 {
	used := n.reads
	for _, h := range n.heads {
		used += h.bytes + h.late
	}
	return used
}

func (n *modelNode) run(d time.Duration) {
	for range d / tick {
		time.Sleep(tick)
		limit, _ := n.Update(n.used())
		if n.used() >= limit {
			n.shortages++
		} else {
			n.write()
		}
		n.Maintain(n.t.Context())
	}
}

func (n *modelNode) write() {
	for name, h := range n.heads {
		if n.Refuses(name) != nil {
			h.refusals++
			continue
		}
		for end := min(h.bytes+h.perMinute/60, h.target); h.bytes < end; h.bytes = min(h.bytes+percent/100, end) {
			if !h.limits.MayGrow(h.bytes) {
				require.ErrorIs(n.t, h.limits.Refuse(), ErrThrottled)
				h.refusals++
				break
			}
		}
	}
}

func (n *modelNode) until(limit time.Duration, done func() bool) {
	n.t.Helper()
	for began := time.Now(); !done(); n.run(tick) {
		require.Less(n.t, time.Since(began), limit, "the node uses %d%%", n.used()/percent)
	}
}

func (n *modelNode) requireUndisturbed(names ...string) {
	n.t.Helper()
	require.Zero(n.t, n.shortages)
	for _, name := range append(names, "small") {
		require.Zero(n.t, n.heads[name].refusals, name)
	}
}

func TestOnlyTheGrowingTenantIsRefused(t *testing.T) {
	for name, c := range map[string]struct {
		steady, perMinute  int64
		restarts, arriving bool
	}{
		"explosion":                   {steady: 10 * percent, perMinute: 300 * percent},
		"leak":                        {steady: 30 * percent, perMinute: percent},
		"beside a new large tenant":   {steady: 60 * percent, perMinute: 300 * percent},
		"leak beside a large tenant":  {steady: 60 * percent, perMinute: 2 * percent},
		"on a nearly full node":       {steady: 72 * percent, perMinute: 300 * percent},
		"with restarts":               {steady: 55 * percent, perMinute: 300 * percent, restarts: true},
		"while its shards are moving": {steady: 10 * percent, perMinute: 300 * percent, arriving: true},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, n *modelNode) {
				steady := n.load("steady", c.steady)
				n.arriving = c.arriving
				noisy := n.add("noisy", c.perMinute, 1000*percent)
				n.until(time.Hour, func() bool {
					if c.restarts && time.Now().Unix()%180 == 0 {
						n.restart()
					}
					return noisy.compactions >= 1
				})
				n.run(5 * time.Minute)
				n.requireUndisturbed("steady")
				require.Zero(t, steady.compactions)

				noisy.grow(100*percent, percent/2)
				n.run(2 * time.Minute)
				noisy.refusals = 0
				n.run(time.Minute)
				n.requireUndisturbed("steady", "noisy")
			})
		})
	}
}

func TestAConfinedTenantLeavesMemoryForQueriesAndIsReported(t *testing.T) {
	withNode(t, func(t *testing.T, n *modelNode) {
		noisy := n.add("noisy", 300*percent, 1000*percent)
		n.until(10*time.Minute, func() bool { return noisy.compactions == 1 })
		n.until(6*time.Minute, func() bool {
			require.LessOrEqual(t, n.used(), int64(51*percent))
			return noisy.compactions == 6
		})
		r := n.Reports()[0]
		require.Equal(t, []any{"noisy", Series, "requests", "url"}, []any{r.Tenant, r.Cause, r.Metric, r.Label})
		require.Greater(t, r.Size.Bytes, r.UsualBytes)
		require.EqualValues(t, 1, testutil.ToFloat64(n))

		noisy.grow(0, 0)
		n.run(5 * time.Minute)
		require.Zero(t, testutil.ToFloat64(n))
		n.run(6 * time.Minute)
		require.Empty(t, n.Reports())
	})
}

func TestASoleTenantIsNotThrottledButANewcomerIsSpared(t *testing.T) {
	withNode(t, func(t *testing.T, n *modelNode) {
		sole := n.heads["small"]
		sole.grow(60*percent, 100*percent)
		n.run(5 * time.Minute)
		require.EqualValues(t, 75*percent, sole.bytes)
		require.Zero(t, sole.refusals+sole.compactions)
		require.False(t, n.Spares("small"))
		require.True(t, n.Spares("newcomer"))
	})
}

func TestSeriesThatReturnOrMoveAreNoGrowth(t *testing.T) {
	withNode(t, func(t *testing.T, n *modelNode) {
		n.arriving = true
		large := n.add("large", 200*percent, 68*percent)
		n.run(time.Minute)
		n.arriving = false
		large.bytes = 0
		n.run(75 * time.Minute)
		large.bytes = 0
		n.restart()
		n.run(time.Minute)
		require.EqualValues(t, 68*percent, large.bytes)
		n.requireUndisturbed("large")
	})
}

func TestQueriesDoNotThrottleANewTenant(t *testing.T) {
	withNode(t, func(_ *testing.T, n *modelNode) {
		n.reads = 25 * percent
		n.add("new", 100*percent, 45*percent)
		n.run(time.Minute)
		n.requireUndisturbed("new")
	})
}

func TestQueriesStopNoTenant(t *testing.T) {
	withNode(t, func(t *testing.T, n *modelNode) {
		late := n.load("late", 68*percent)
		late.grow(0, 0)
		late.late = 2 * percent
		n.reads = 6 * percent
		n.run(time.Minute)
		require.NoError(t, n.Refuses("late"))
		late.late, n.reads = 8*percent, 0
		n.run(tick)
		require.ErrorContains(t, n.Refuses("late"), "late samples")
	})
}

func TestABacklogStopsOnlyItsTenant(t *testing.T) {
	withNode(t, func(t *testing.T, n *modelNode) {
		n.heads["small"].late = percent / 2
		late := n.load("late", 30*percent)
		late.late = 50 * percent
		n.run(5 * time.Minute)
		require.ErrorContains(t, n.Refuses("late"), "late samples")
		late.late = 0
		n.run(tick)
		require.NoError(t, n.Refuses("late"))
		n.requireUndisturbed()
	})
}

func TestEndedGrowthIsCompactedWhenOthersNeedItsMemory(t *testing.T) {
	withNode(t, func(_ *testing.T, n *modelNode) {
		n.load("steady", 10*percent)
		ended := n.load("ended", 62*percent)
		ended.grow(0, 0)
		n.until(50*time.Minute, func() bool { return ended.compactions == 1 })
		n.requireUndisturbed("steady", "ended")
	})
}

func TestDozensOfGrowingTenantsDoNotStopASteadyOne(t *testing.T) {
	withNode(t, func(_ *testing.T, n *modelNode) {
		for i := range 50 {
			n.add(strconv.Itoa(i), percent/5, 100*percent)
		}
		n.run(20 * time.Minute)
		n.requireUndisturbed()
	})
}

func TestReplayedSizesAreUsualOnlyWithoutSavedSizes(t *testing.T) {
	withNode(t, func(t *testing.T, n *modelNode) {
		n.load("large", 60*percent)
		n.restart()
		require.Less(t, n.tenants["large"].usual, int64(38*percent))
		require.NoError(t, os.WriteFile(n.cfg.File, []byte("{"), 0o600))
		n.restart()
		require.EqualValues(t, 60*percent, n.tenants["large"].usual)
	})
}

func TestThePeakOfACompactionAllowsChurnButNoLargeGrowth(t *testing.T) {
	withNode(t, func(t *testing.T, n *modelNode) {
		returning := n.load("returning", 20*percent)
		n.load("steady", 5*percent)
		returning.bytes = percent
		returning.grow(100*percent, 20*percent)
		n.add("late", 0, 0).late = 95 * percent
		n.run(30 * time.Second)
		n.requireUndisturbed("steady")
		require.Less(t, returning.bytes, int64(3*percent))
	})
}
