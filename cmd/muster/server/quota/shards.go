package quota

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// maxReported limits how many growing tenants a heartbeat lists, and how many tenants that were
// switched to automatic shards. The others follow once the leader has changed these.
const maxReported = 64

// evenPause is the time after a change of shards in which no tenant moves only to even its load. Moved series
// use memory on two nodes until they are evicted.
const evenPause = 2 * time.Minute

// Heads is the part of tsdb.DB that counts active series.
type Heads interface {
	Keys() []tsdb.Key
	Series(tsdb.Key) uint64
	SeriesIn(tsdb.Key, *tsdb.SlotSet) int64
}

// Shards estimates how many shards the tenants with automatic shards need, from the series in the
// slots that this store holds. It is safe for concurrent use.
type Shards struct {
	store [16]byte
	heads Heads

	mu       sync.Mutex
	seen     *state.State
	switched []*clusterpb.Tenant // the first tenants in seen for which State.AwaitsShards is true
}

// NewShards returns a Shards for the store with the given ID.
func NewShards(store [16]byte, heads Heads) *Shards { return &Shards{store: store, heads: heads} }

// Needed returns the tenants that have outgrown their shards, the largest first, followed by those
// that were switched to automatic shards. All members list the same switched tenants. If no tenant has
// grown lately, it also returns one whose load is uneven, for example because nodes have joined.
func (s *Shards) Needed(st *state.State, now time.Time) (needed []*clusterpb.ShardCount) {
	var large []*clusterpb.Tenant
	mayEven := true
	for _, key := range s.heads.Keys() {
		t := st.Tenant(key.Tenant)
		if !t.GetShardsFitted() || t.GetIncarnation() != key.Incarnation || s.heads.Series(key) <= ring.SeriesPerShard {
			continue
		}
		large, mayEven = append(large, t), mayEven && now.Sub(time.UnixMilli(t.GetRoute().GetBeginMs())) > evenPause
		if c := s.count(st, t, false); st.NeedsShards(c) {
			needed = append(needed, c)
		}
	}
	for _, t := range large {
		if r := st.RingByID(t.GetRoute().GetRing()); !mayEven || len(needed) > 0 || r == nil || r.Spec.GetMove() != nil {
			continue
		}
		if c := s.count(st, t, true); st.NeedsShards(c) {
			needed = append(needed, c)
		}
	}
	slices.SortFunc(needed, func(a, b *clusterpb.ShardCount) int { return cmp.Compare(b.GetShards(), a.GetShards()) })
	needed = needed[:min(len(needed), maxReported)]
	for _, t := range s.switchedIn(st) {
		needed = append(needed, s.count(st, t, false))
	}
	return needed
}

func (s *Shards) switchedIn(st *state.State) []*clusterpb.Tenant {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st != s.seen {
		s.seen, s.switched = st, nil
		st.WalkTenants("", func(t *clusterpb.Tenant) bool {
			if st.AwaitsShards(t) {
				s.switched = append(s.switched, t)
			}
			return len(s.switched) < maxReported
		})
	}
	return s.switched
}

// count extrapolates a tenant's series from this store's slots. The head may also hold series that have
// moved away, which must not count. If mayEven is true, an uneven load suffices for more shards.
func (s *Shards) count(st *state.State, t *clusterpb.Tenant, mayEven bool) *clusterpb.ShardCount {
	out := &clusterpb.ShardCount{Tenant: t.GetId(), Route: t.GetRoute().GetFrom(), Shards: 1}
	table, self := st.TableOf(t, t.GetRoute()), ring.Store(st.StoreByID(s.store[:]).GetNumber())
	if table == nil {
		return out
	}
	key := tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}
	held := tsdb.NewSlotSet(table.Slots(), func(slot int) bool { return table.At(slot).Replicas.Has(self) })
	if held.Share() == 0 {
		return out
	}
	whole, current := st.RingByID(t.GetRoute().GetRing()).Table, int(t.GetRoute().GetShards())
	shardsFor := func(series float64) uint32 {
		series /= held.Share()
		n := ring.ShardsFor(series, whole.Slots())
		if t.GetShardsFitted() && n <= current {
			n = current
			if !mayEven {
				return uint32(n)
			}
		}
		return uint32(whole.EvenShards(t.GetId(), n, series))
	}
	// Counting by slot is slower, and is not needed if even all head series fit.
	if !t.GetShardsFitted() || shardsFor(float64(s.heads.Series(key))) > t.GetRoute().GetShards() {
		out.Shards = shardsFor(float64(s.heads.SeriesIn(key, held)))
	}
	return out
}
