package admin

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// TenantRing describes the ring that stores a tenant's series, and the tenant's previous routes:
// periods with another ring or other shards. Queries for older samples still read from their nodes.
type TenantRing struct {
	ID   string `json:"id"`
	Ring string `json:"ring"`
	// Claim is the entry in the ring's tenant list, a name or a pattern, that matches this tenant.
	// It is "" for the catch-all ring.
	Claim   string      `json:"claim"`
	Since   string      `json:"since"`
	Past    []pastRoute `json:"past"`
	Version uint64      `json:"version"`
	// Placement is set only in the response to a GET.
	Placement *Placement `json:"placement,omitempty"`
	// Disruption is set only in the response to a GET, while nodes have failed.
	Disruption *clusterstatus.Disruption `json:"disruption,omitempty"`
}

// Placement describes the slots and nodes that receive a tenant's new samples.
type Placement struct {
	// Shards is the number of slots that the tenant uses, and Slots the number that its ring has.
	Shards int      `json:"shards"`
	Slots  int      `json:"slots"`
	Nodes  []string `json:"nodes"`
	// DeferredShards is the shards setting while its slots lack a quorum, so that it cannot take effect.
	DeferredShards string `json:"deferred_shards,omitempty"`
	// WriteTolerance and QueryTolerance are the fields of health.Tolerance.
	WriteTolerance int `json:"write_failure_tolerance"`
	QueryTolerance int `json:"query_failure_tolerance"`
}

func (a *tenantAPI) placementOf(st *state.State, t *clusterpb.Tenant) *Placement {
	tolerance := health.TenantTolerance(st, t, clusterstatus.MarkLateAsFailed(clusterstatus.HealthsOf(a.node)), a.node.Time().UnixMilli())
	p := &Placement{Nodes: []string{}, WriteTolerance: tolerance.Writes, QueryTolerance: tolerance.Queries}
	table := st.TableOf(t, t.GetRoute())
	if table == nil {
		return p
	}
	p.Shards, p.Slots = table.Slots(), st.RingByID(t.GetRoute().GetRing()).Table.Slots()
	if n, deferred := st.DeferredShardsOf(t); deferred {
		p.DeferredShards = state.ShardsText(n)
	}
	for store := range table.Held() {
		if m := st.Holder(store); m != nil {
			p.Nodes = append(p.Nodes, m.GetName())
		}
	}
	slices.Sort(p.Nodes)
	return p
}

type pastRoute struct {
	Ring   string `json:"ring"`
	Shards int    `json:"shards"`
	From   string `json:"from"`
	To     string `json:"to"`
	// Closed is the time at which all nodes had stopped writing under this route; omitted while
	// some node may still do so.
	Closed string `json:"closed,omitempty"`
}

func (a *tenantAPI) tenantRing(r *http.Request, st *state.State) (object, error) {
	o, err := showTenantRing(r.PathValue("id"))(st)
	if t, found := o.body.(TenantRing); found {
		t.Placement = a.placementOf(st, st.Tenant(t.ID))
		t.Disruption = clusterstatus.DisruptionOf(a.node, st, st.Tenant(t.ID), a.node.Health())
		o.body = t
	}
	return o, err
}

func showTenantRing(id string) func(*state.State) (object, error) {
	return func(st *state.State) (object, error) {
		t := st.Tenant(id)
		if t == nil {
			return object{}, notFound("there is no tenant %q", shorten(id))
		}
		name := func(ring uint64) string {
			if r := st.RingByID(ring); r != nil {
				return r.Spec.GetName()
			}
			return ""
		}
		o := TenantRing{ID: id, Ring: name(t.GetRoute().GetRing()), Since: timeText(t.GetRoute().GetBeginMs()), Past: []pastRoute{}, Version: t.GetVersion()}
		_, o.Claim = st.ClaimOf(id)
		for _, p := range t.GetPastRoutes() {
			past := pastRoute{Ring: name(p.GetRing()), From: timeText(p.GetBeginMs()), To: timeText(p.GetEndMs()), Closed: timeText(p.GetClosedMs())}
			if table := st.TableOf(t, p); table != nil {
				past.Shards = table.Slots()
			}
			o.Past = append(o.Past, past)
		}
		return object{o, o.Version}, nil
	}
}

// putTenantRing moves a tenant to a ring, and adds its name to that ring's tenant list. If-Match
// refers to the tenant's version.
func (a *tenantAPI) putTenantRing(r *http.Request) (change, error) {
	id := r.PathValue("id")
	var o struct {
		Ring          string `json:"ring"`
		DeleteEmptied bool   `json:"delete_emptied"`
	}
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	if o.Ring == "" {
		return change{}, bad("ring", "ring is missing: want the name of the ring that %s moves to", shorten(id))
	}
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_MoveTenant{MoveTenant: &clusterpb.MoveTenant{
			Tenant: id, Ring: o.Ring, DeleteEmptied: o.DeleteEmptied,
		}}},
		current: showTenantRing(id),
	}, nil
}

// ringChange is a ring's new definition. Version is the version that the client last read; 0
// requires that the ring does not exist.
type ringChange struct {
	ringObject
	Delete bool `json:"delete,omitempty"`
}

// putRings changes several rings atomically, so that a tenant moving between two rings is never
// routed to a third.
func (a *tenantAPI) putRings(r *http.Request) (change, error) {
	var o struct {
		Rings  []ringChange `json:"rings"`
		Source string       `json:"source"`
	}
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	c := &clusterpb.PutRings{Source: o.Source}
	for i, rc := range o.Rings {
		put, err := rc.put(fmt.Sprintf("rings[%d].", i))
		if err != nil {
			return change{}, err
		}
		c.Rings = append(c.Rings, &clusterpb.RestoredRing{Ring: put, Version: rc.Version, Delete: rc.Delete})
	}
	return change{command: &clusterpb.Command{Change: &clusterpb.Command_PutRings{PutRings: c}}}, nil
}
