package server

import (
	"maps"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// minTenure is how long a store must have held a slot before it judges a tenant's limit by
// its series there: by then every sender has written to it.
const minTenure = time.Hour

// ringKeyOf returns a function from the hashes of a tenant's series to their ring keys.
func ringKeyOf(tenant string) func(hash uint64) uint64 {
	part := ring.TenantHash(tenant)
	return func(hash uint64) uint64 { return uint64(ring.KeyOf(part, hash)) }
}

// quotas knows the limit of active series of each tenant, and in which slots this store
// counts them. It does not count slots that it has held for a short time only, because not
// all their series have arrived. If the tenant is younger than that, they all have.
type quotas struct {
	store [16]byte
	state func() *state.State
	now   func() time.Time // by the cluster's clock

	mu    sync.Mutex
	rings map[uint64]*ringTenure // by ring id
}

// ringTenure says since when this store has held the slots of a ring.
type ringTenure struct {
	table *ring.Table
	self  ring.Store
	*ring.Tenure
	parts map[int]*tsdb.SlotSet // by the result of Steps
}

func newQuotas(store [16]byte, state func() *state.State, now func() time.Time) *quotas {
	return &quotas{store: store, state: state, now: now, rings: map[uint64]*ringTenure{}}
}

// of is the tenant's quota by the newest control state, so that a changed limit holds from
// the next write on.
func (q *quotas) of(key tsdb.Key) tsdb.Quota {
	st := q.state()
	t := st.Tenant(key.Tenant)
	if t.GetIncarnation() != key.Incarnation {
		return tsdb.Quota{}
	}
	most := st.TenantConfig(t).Limits.ActiveSeries
	if most <= 0 {
		return tsdb.Quota{}
	}
	return tsdb.Quota{Series: most, Slots: q.part(st, t)}
}

// part is the set of slots in which this store counts a tenant's series; nil: none.
func (q *quotas) part(st *state.State, t *clusterpb.Tenant) *tsdb.SlotSet {
	before, ok := heldSince(t, q.now())
	r := st.RingByID(t.GetRoute().GetRing())
	self := ring.Store(st.StoreByID(q.store[:]).GetNumber())
	if !ok || r == nil || r.Table == nil || self == 0 {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	id := r.Spec.GetId()
	n := q.rings[id]
	if n == nil || n.table != r.Table || n.self != self {
		n = &ringTenure{table: r.Table, self: self, Tenure: r.Table.TenureOf(self, q.now().UnixMilli()), parts: map[int]*tsdb.SlotSet{}}
		q.rings[id] = n
		maps.DeleteFunc(q.rings, func(id uint64, _ *ringTenure) bool { return st.RingByID(id) == nil })
	}
	steps := n.Steps(before)
	p := n.parts[steps]
	if p == nil {
		p = tsdb.NewSlotSet(n.Slots(), func(slot int) bool { return n.HeldBefore(slot, before) })
		n.parts[steps] = p
	}
	return p
}

// heldSince is the time, in Unix milliseconds, since when a store must have held a slot to
// know all series of the tenant there. false: no slot counts, because the tenant has come
// from another ring.
func heldSince(t *clusterpb.Tenant, now time.Time) (before int64, ok bool) {
	hour := now.Add(-minTenure).UnixMilli()
	came := t.GetRoute().GetBeginMs()
	switch {
	case came <= hour:
		return hour, true
	case len(t.GetPastRoutes()) > 0 && came <= now.UnixMilli(): // later, if the clock was ahead
		return 0, false
	}
	return came, true
}

// warnRatio is the part of a limit from which on its use is exported as a warning.
const warnRatio = 0.8

var limitUsedDesc = prometheus.NewDesc("muster_tenant_limit_used_ratio",
	"How much of a limit a tenant uses in the whole cluster, as this node sees it, where that is 0.8 of it or more: a warning.",
	[]string{"tenant", "limit"}, nil)

// limitMetrics exports the tenants that are close to a limit or have reached it.
type limitMetrics struct{ node *Node }

// Describe implements prometheus.Collector.
func (limitMetrics) Describe(ch chan<- *prometheus.Desc) { ch <- limitUsedDesc }

// Collect implements prometheus.Collector.
func (u limitMetrics) Collect(ch chan<- prometheus.Metric) {
	if u.node.Cluster == nil || u.node.ingest == nil {
		return
	}
	tell := func(tenant, limit string, used float64) {
		if used >= warnRatio {
			ch <- prometheus.MustNewConstMetric(limitUsedDesc, prometheus.GaugeValue, used, tenant, limit)
		}
	}
	for _, use := range u.node.TSDB.Usage().Quotas() {
		tell(use.Tenant, "active_series", use.Series/float64(use.Limit))
	}
	u.node.ingest.Rates.Uses(tell)
}
