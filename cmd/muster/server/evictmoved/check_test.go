package evictmoved

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// fixture runs the evictor of n1, which starts with all four slots, against a fake TSDB.
type fixture struct {
	*statetest.Cluster
	evictor *Evictor
	t       *testing.T
	now     time.Time
	key     tsdb.Key
	err     error   // error that the fake EvictMoved returns
	calls   [][]int // the moved slots of each EvictMoved call
	healths []*clusterpb.Health
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, now: time.Now(), Cluster: statetest.New(t, time.Now, nil)}
	f.key = tsdb.Key{Tenant: "a", Incarnation: f.PutTenant("a")}
	f.Join("n2")
	f.evictor = New(Config{
		Store: statetest.StoreID("n1"), State: f.State, Announced: func() uint64 { return f.State().Revision() },
		Replayed: func() bool { return true }, Data: f, Log: slog.New(slog.DiscardHandler),
		Health: func() []*clusterpb.Health { return f.healths },
	})
	return f
}

func (f *fixture) Keys() []tsdb.Key { return []tsdb.Key{f.key} }

func (f *fixture) EvictMoved(_ context.Context, key tsdb.Key, minSeries int, moved func(uint64) bool) (tsdb.Evicted, error) {
	require.Equal(f.t, f.key, key)
	require.Equal(f.t, 2000, minSeries)
	slots := []int{}
	for slot := range 4 {
		var hash uint64
		for ring.KeyOf(ring.TenantHash(key.Tenant), hash).Slot(4) != slot {
			hash++
		}
		if moved(hash) {
			slots = append(slots, slot)
		}
	}
	f.calls = append(f.calls, slots)
	return tsdb.Evicted{}, f.err
}

// evictions runs the evictor's check now and again after the duration d. It returns the slots
// evicted by each resulting EvictMoved call.
func (f *fixture) evictions(d time.Duration) [][]int {
	f.calls = nil
	f.evictor.check(f.t.Context(), f.now)
	f.now = f.now.Add(d)
	f.evictor.check(f.t.Context(), f.now)
	return f.calls
}

func (f *fixture) closeEpochs() {
	r := f.State().Ring(state.DefaultRing)
	c := &clusterpb.CloseEpochs{Ring: r.Spec.GetId()}
	for _, e := range r.Table.Open() {
		c.Epochs = append(c.Epochs, &clusterpb.EpochKey{Slot: uint32(e.Slot), To: e.To})
	}
	f.Apply(c)
}

func TestEachTenantIsCheckedOnceAfterWALReplay(t *testing.T) {
	f := newFixture(t)
	replayed := false
	f.evictor.cfg.Replayed = func() bool { return replayed }
	require.Empty(t, f.evictions(time.Hour))
	replayed = true
	require.Equal(t, [][]int{{}}, f.evictions(time.Hour))
	f.PutTenant("unrelated")
	require.Empty(t, f.evictions(time.Hour))
}

func TestASlotIsEvictedOnlyWhenNoWriteCanReachIt(t *testing.T) {
	f := newFixture(t)
	f.evictions(time.Hour)
	announced := f.State().Revision()
	f.MoveSlot(2, "n2")
	require.Empty(t, f.evictions(time.Hour), "the slot's previous epoch is still open")
	f.evictor.cfg.Announced = func() uint64 { return announced }
	f.closeEpochs()
	require.Empty(t, f.evictions(time.Hour), "this node has not announced the move")
	announced = f.State().Revision()
	require.Empty(t, f.evictions(29*time.Second), "the quiet time has not passed")
	require.Equal(t, [][]int{{2}}, f.evictions(time.Second))
	require.Empty(t, f.evictions(time.Hour))
}

func TestAFailedEvictionIsRetriedAfterADelay(t *testing.T) {
	f := newFixture(t)
	f.MoveSlot(1, "n2")
	f.closeEpochs()
	f.err = errors.New("disk full")
	require.Equal(t, [][]int{{1}}, f.evictions(time.Hour))
	f.err = nil
	require.Empty(t, f.evictions(retryDelay-time.Second))
	require.Equal(t, [][]int{{1}}, f.evictions(time.Second))
}

func TestThePreviousIncarnationOfATenantIsNotEvicted(t *testing.T) {
	f := newFixture(t)
	f.MoveSlot(1, "n2")
	f.closeEpochs()
	require.Empty(t, f.evictions(time.Second))
	f.Apply(&clusterpb.DeleteTenant{Id: "a", Now: true})
	f.PutTenant("a")
	require.Empty(t, f.evictions(time.Hour))
}

func TestASlotThatHasReturnedIsNotEvicted(t *testing.T) {
	f := newFixture(t)
	f.MoveSlot(1, "n2")
	f.MoveSlot(2, "n2")
	f.closeEpochs()
	require.Empty(t, f.evictions(time.Second))
	f.MoveSlot(1, "n1")
	require.Equal(t, [][]int{{2}}, f.evictions(time.Hour))
}

func TestAnEvictionWaitsForARunningBackfill(t *testing.T) {
	member := func(silent time.Duration, r *clusterpb.Repair) *clusterpb.Health {
		return &clusterpb.Health{LastContactMs: silent.Milliseconds(), Report: &clusterpb.Report{Node: "n2", Repair: r}}
	}
	running := member(0, &clusterpb.Repair{Backfill: true})
	for name, c := range map[string]struct {
		next  *clusterpb.Health
		after time.Duration
	}{
		"it finishes":            {member(0, nil), 0},
		"only a repair is left":  {member(0, &clusterpb.Repair{Minutes: 1}), 0},
		"it is blocked":          {member(0, &clusterpb.Repair{Backfill: true, HeldUpBy: "low disk space"}), 0},
		"its node dies":          {member(time.Hour, &clusterpb.Repair{Backfill: true}), 0},
		"it outlasts the limits": {running, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.MoveSlot(1, "n2")
			f.closeEpochs()
			f.healths = []*clusterpb.Health{running}
			require.Empty(t, f.evictions(9*time.Minute))
			f.healths = []*clusterpb.Health{c.next}
			require.Equal(t, [][]int{{1}}, f.evictions(c.after))
		})
	}
}
