package quota

import (
	"math"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/throttle"
)

// minTenure is how long a store must have held a slot before the slot's series count toward a
// tenant's limit. By then every sender has written to the slot.
const minTenure = time.Hour

// RingKeyOf returns a function that maps the hash of a tenant's series to its position on the ring,
// which determines its slot.
func RingKeyOf(tenant string) func(hash uint64) uint64 {
	part := ring.TenantHash(tenant)
	return func(hash uint64) uint64 { return uint64(ring.KeyOf(part, hash)) }
}

// Quotas provides each tenant's active series limit and the slots whose series this store counts
// against that limit. Recently acquired slots are excluded because not all of their series have
// arrived yet, unless the store has held them since the tenant was created.
type Quotas struct {
	store [16]byte
	state func() *state.State
	now   func() time.Time // cluster time

	mu      sync.Mutex
	tenures map[*ring.Table]*ringTenure // by the table of a tenant's slots
	tables  map[uint64]*ring.Table      // the rings' tables from which those derive, by ring ID
}

// ringTenure records since when this store has held each slot of a table.
type ringTenure struct {
	self ring.Store
	*ring.Tenure
	slotSets map[int]*tsdb.SlotSet // cached sets of slots held long enough to count toward limits, keyed by the result of Tenure.Steps
}

// New returns the quotas for the store with the given ID. now returns the cluster time.
func New(store [16]byte, state func() *state.State, now func() time.Time) *Quotas {
	return &Quotas{store: store, state: state, now: now, tenures: map[*ring.Table]*ringTenure{}}
}

// Of returns the tenant's quota from the latest control state, so a changed limit applies to the
// next write.
func (q *Quotas) Of(key tsdb.Key) tsdb.Quota {
	st := q.state()
	t := st.Tenant(key.Tenant)
	if t.GetIncarnation() != key.Incarnation {
		return tsdb.Quota{}
	}
	set := st.TenantConfig(t).Limits
	if !set.HasSeriesLimit() {
		return tsdb.Quota{}
	}
	self, now := ring.Store(st.StoreByID(q.store[:]).GetNumber()), q.now()
	resharded := t.GetRoute().GetBeginMs() <= now.UnixMilli() && st.GainedSeries(t, self, now.Add(-minTenure).UnixMilli())
	quota := tsdb.Quota{Series: set.ActiveSeries, Slots: q.countedSlots(st, t, self), Resharded: resharded}
	if perMetric := set.SeriesPerMetric; perMetric != nil {
		quota.PerMetric = func(name string) int64 { return limits.OfMetric(perMetric, name) }
	}
	return quota
}

// Arriving reports whether this store has gained slots of an existing tenant so recently that their series may
// still be arriving.
func (q *Quotas) Arriving(tenant string) bool {
	st, now := q.state(), q.now()
	t := st.Tenant(tenant)
	if t == nil {
		return false
	}
	self := ring.Store(st.StoreByID(q.store[:]).GetNumber())
	since := now.Add(-throttle.ArrivalTime).UnixMilli()
	arrived, moved := state.ArrivalOnRing(t)
	if moved && arrived > since || st.GainedSeries(t, self, since) {
		return true
	}
	table := st.TableOf(t, t.GetRoute())
	if table == nil {
		return false
	}
	for slot := range table.Slots() {
		if held := table.HeldSince(slot, self, now.UnixMilli()); held > max(since, arrived) && held != math.MaxInt64 {
			return true
		}
	}
	return false
}

// countedSlots returns the slots whose series this store counts against a tenant's active series
// limit, or nil if there are none.
func (q *Quotas) countedSlots(st *state.State, t *clusterpb.Tenant, self ring.Store) *tsdb.SlotSet {
	before, ok := heldSince(t, q.now())
	table := st.TableOf(t, t.GetRoute())
	if !ok || table == nil || self == 0 {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	n := q.tenures[table]
	if n == nil || n.self != self {
		if id := t.GetRoute().GetRing(); q.tables[id] != st.RingByID(id).Table { // drop the entries of former tables
			clear(q.tenures)
			q.tables = map[uint64]*ring.Table{}
			for _, r := range st.AllRings() {
				q.tables[r.Spec.GetId()] = r.Table
			}
		}
		n = &ringTenure{self: self, Tenure: table.TenureOf(self, q.now().UnixMilli()), slotSets: map[int]*tsdb.SlotSet{}}
		q.tenures[table] = n
	}
	steps := n.Steps(before)
	p := n.slotSets[steps]
	if p == nil {
		p = tsdb.NewSlotSet(n.Slots(), func(slot int) bool { return n.HeldBefore(slot, before) })
		n.slotSets[steps] = p
	}
	return p
}

// heldSince returns a cutoff time in Unix milliseconds: a store has all of the tenant's series in a
// slot if it has held the slot since before that time. The ok result is false if the tenant moved from
// another ring so recently that no slot has all of its series.
func heldSince(t *clusterpb.Tenant, now time.Time) (before int64, ok bool) {
	cutoff := now.Add(-minTenure).UnixMilli()
	routeBegin, moved := state.ArrivalOnRing(t)
	switch {
	case routeBegin <= cutoff:
		return cutoff, true
	case moved && routeBegin <= now.UnixMilli(): // a start time in the future only means that the clock was ahead when the tenant was assigned to its ring
		return 0, false
	}
	return routeBegin, true
}
