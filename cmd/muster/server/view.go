package server

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// viewBuilder converts each control state into a view.View, the snapshot of tenants and rings that
// the write path uses. It reuses rings that have not changed.
type viewBuilder struct {
	storeID  [16]byte
	clock    func() time.Duration // how far this node's clock is ahead of the cluster time
	notReady func() string        // why this node refuses writes; "" if it accepts them
	cutOff   func() bool          // whether this node has no contact with a leader
	admit    func(ctx context.Context, from, id string) error
	rings    map[uint64]*view.Ring
	rules    relabelCache
}

func newViewBuilder(storeID [16]byte, clock func() time.Duration, notReady func() string) *viewBuilder {
	return &viewBuilder{storeID: storeID, clock: clock, notReady: notReady, rings: map[uint64]*view.Ring{}}
}

// build returns the write path's snapshot of a control state. It must be called in revision order.
func (v *viewBuilder) build(st *state.State) *view.View {
	rings := make(map[uint64]*view.Ring, len(st.Rings()))
	var moved uint64
	for _, r := range st.Rings() {
		id := r.Spec.GetId()
		old := v.rings[id]
		rings[id] = old
		if old == nil || old.Table != r.Table || old.Name != r.Spec.GetName() {
			rings[id] = view.NewRing(id, r.Spec.GetName(), r.Table)
		}
		if old != nil { // a new ring has no earlier slot assignment that in-flight writes could still use
			moved = max(moved, rings[id].Moved())
		}
	}
	v.rings = rings
	out := &view.View{
		Revision:         st.Revision(),
		SlotsChanged:     moved,
		AutoCreate:       st.Settings().GetAutoCreateTenants(),
		SourceLabels:     st.Supports(state.SourceLabels),
		SourceLabelsFrom: st.Cluster().GetSourceLabelsMs(),
		SplitLabel:       st.Settings().GetSplitTenantLabel(),
		KeepsSplitLabel:  st.Settings().GetKeepSplitLabel(),
		Admit:            v.admit,
		BoundLabels:      tenancy.BoundLabels,
		Tenant: func(id string) (view.Tenant, bool) {
			if t := st.Tenant(id); t != nil {
				return tenantOf(st, &v.rules, t), true
			}
			return view.Tenant{}, false
		},
		NewTenant:   func(id string) view.Tenant { return tenantOf(st, &v.rules, &clusterpb.Tenant{Id: id}) },
		Ring:        func(id uint64) *view.Ring { return rings[id] },
		Store:       func(s ring.Store) (view.StoreOwner, bool) { return peerOf(st, s) },
		ClockOffset: func() time.Duration { return -v.clock() },
		NotReady:    v.notReady,
		CutOff:      v.cutOff,
	}
	if out.SplitLabel != "" {
		out.SharedSender = sharedSender
	}
	out.MaxSampleAge = func(at time.Time) time.Duration {
		// The limit on sample age changes at times taken from the leader's clock. This node's clock may be
		// slightly behind, so also consider the limit that applies one second from now. Reads allow a larger
		// margin.
		return time.Duration(st.AcceptedAge(at.UnixMilli(), at.Add(time.Second).UnixMilli())) * time.Millisecond
	}
	if own := st.StoreByID(v.storeID[:]); own != nil && st.Holder(ring.Store(own.GetNumber())) != nil {
		out.Self = ring.Store(own.GetNumber())
	}
	return out
}

func tenantOf(st *state.State, rules *relabelCache, t *clusterpb.Tenant) view.Tenant {
	c := st.TenantConfig(t)
	tenant := view.Tenant{
		Incarnation:      t.GetIncarnation(),
		Ring:             t.GetRoute().GetRing(),
		Shards:           int(t.GetRoute().GetShards()),
		Routed:           t.GetRoute().GetFrom(),
		FsyncFrom:        t.GetFsync().GetRevision(),
		DeletionsFrom:    t.GetDeletions().GetRevision(),
		FormerRoutes:     t.GetPastRoutes(),
		Suspended:        t.GetState() == clusterpb.TenantState_TENANT_SUSPENDED,
		OutOfOrderWindow: time.Duration(c.OutOfOrderWindow) * time.Millisecond,
		FutureWindow:     time.Duration(c.FutureWindow) * time.Millisecond,
		Retention:        time.Duration(c.Retention) * time.Millisecond,
		ZeroSamples:      c.ZeroSamples,
		Promoted:         c.PromotedAttributes,
		PromoteScopes:    c.PromoteScopes,
		Limits:           c.Limits,
		HA:               st.HA(t),
		Backlog:          time.Duration(state.OutageBacklog) * time.Millisecond,
		Groups:           t.GetSenderGroups(),
	}
	tenant.Relabel, tenant.Unready = rules.get(c.Relabel)
	return tenant
}

func peerOf(st *state.State, s ring.Store) (view.StoreOwner, bool) {
	m := st.Holder(s)
	if m == nil {
		return view.StoreOwner{}, false
	}
	p := view.StoreOwner{Node: m.GetName()}
	copy(p.ID[:], st.Store(s).GetId())
	return p, true
}
