package admin

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// planRequest describes a hypothetical change to a ring: added or removed nodes, new weights or
// zones, or a new replication factor. An empty request previews a rebalance.
type planRequest struct {
	Add               []string          `json:"add"`
	Remove            []string          `json:"remove"`
	Weight            map[string]uint32 `json:"weight"`
	Zone              map[string]string `json:"zone"`
	ReplicationFactor *int              `json:"replication_factor"`
}

// plan previews which slots a change to the ring's nodes would move.
func (a *ringAPI) plan(req *http.Request, st *state.State) (object, error) {
	var o planRequest
	if err := decode(req, &o); err != nil {
		return object{}, err
	}
	r, err := findRing(st, req.PathValue("name"))
	if err != nil {
		return object{}, err
	}
	p, err := plannedRingOf(st, r, o)
	if err != nil {
		return object{}, err
	}
	p.tenants = a.tenantLoads(req.Context(), st, r)
	plan, err := p.answer(a.node.Health())
	return object{body: plan}, err
}

// tenantLoads returns the slots and active series of a ring's tenants. The series are 0 if so many
// members do not respond that a slot may be uncounted.
func (a *ringAPI) tenantLoads(ctx context.Context, st *state.State, r *state.Ring) (loads []ring.TenantLoad) {
	var ids []string
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if route := t.GetRoute(); route.GetRing() == r.Spec.GetId() {
			ids = append(ids, t.GetId())
			loads = append(loads, ring.TenantLoad{Shards: ring.ShardsOf(t.GetId(), int(route.GetShards()), r.Table.Slots())})
		}
		return true
	})
	if a.cfg.TenantSeries == nil || len(ids) == 0 {
		return loads
	}
	if series, missing := a.cfg.TenantSeries(ctx, ids); len(missing) < r.RF() {
		for i, id := range ids {
			loads[i].Series = float64(series[id])
		}
	}
	return loads
}

// plannedRing is a ring as it would be after the planned change.
type plannedRing struct {
	st    *state.State
	r     *state.Ring
	nodes []ring.Node
	names map[ring.Store]string
	rf    int
	next  ring.Store // next unused store number, for added nodes

	tenants []ring.TenantLoad
}

func plannedRingOf(st *state.State, r *state.Ring, o planRequest) (*plannedRing, error) {
	p := &plannedRing{st: st, r: r, nodes: st.Eligible(r), names: map[ring.Store]string{}, rf: r.RF(), next: ring.Store(st.Cluster().GetNextStore())}
	for _, n := range p.nodes {
		p.names[n.Store] = st.Holder(n.Store).GetName()
	}
	for _, change := range []func(planRequest) error{p.addNodes, p.removeNodes, p.setWeights, p.setZones, p.setReplicationFactor} {
		if err := change(o); err != nil {
			return nil, err
		}
	}
	return p, nil
}

func (p *plannedRing) find(name string) int {
	return slices.IndexFunc(p.nodes, func(n ring.Node) bool { return p.names[n.Store] == name })
}

func (p *plannedRing) addNodes(o planRequest) error {
	for _, name := range o.Add {
		if !state.ValidName(name) || p.find(name) >= 0 {
			return bad("add", "%q is already in the ring or is not a valid node name", name)
		}
		if len(p.nodes) >= maxPlanned {
			return bad("add", "more than %d nodes", maxPlanned)
		}
		n := ring.Node{Store: p.next, Weight: state.DefaultWeight}
		if m := p.st.Member(name); m != nil {
			n = memberNode(m)
		} else {
			p.next++
		}
		p.names[n.Store] = name
		p.nodes = append(p.nodes, n)
	}
	return nil
}

// maxPlanned limits the number of nodes in a ring plan.
const maxPlanned = 5000

func memberNode(m *clusterpb.Member) ring.Node {
	return ring.Node{Store: ring.Store(m.GetStore()), Weight: m.GetWeight(), Zone: m.GetZone()}
}

func (p *plannedRing) removeNodes(o planRequest) error {
	for _, name := range o.Remove {
		i := p.find(name)
		if i < 0 {
			return bad("remove", "%q is not an active node of ring %s", name, p.r.Spec.GetName())
		}
		p.nodes = slices.Delete(p.nodes, i, i+1)
	}
	if len(p.nodes) == 0 {
		return bad("remove", "no node would be left")
	}
	return nil
}

func (p *plannedRing) setWeights(o planRequest) error {
	for _, name := range slices.Sorted(maps.Keys(o.Weight)) {
		i, weight := p.find(name), o.Weight[name]
		if i < 0 || weight < 1 || weight > 10_000 {
			return bad("weight", "%q with weight %d: want a node in the plan and a weight from 1 to 10000", name, weight)
		}
		p.nodes[i].Weight = weight
	}
	return nil
}

func (p *plannedRing) setZones(o planRequest) error {
	for _, name := range slices.Sorted(maps.Keys(o.Zone)) {
		i, zone := p.find(name), o.Zone[name]
		if i < 0 || zone != "" && !state.ValidName(zone) {
			return bad("zone", "%q in zone %q: want a node in the plan and a valid zone name", name, zone)
		}
		p.nodes[i].Zone = zone
	}
	return nil
}

func (p *plannedRing) setReplicationFactor(o planRequest) error {
	if o.ReplicationFactor == nil {
		return nil
	}
	p.rf = *o.ReplicationFactor
	if p.rf < 1 || p.rf > ring.MaxReplicas {
		return bad("replication_factor", "replication factor %d: want 1 to %d", p.rf, ring.MaxReplicas)
	}
	return nil
}

// answer computes the new slot placement and compares the ring before and after the
// planned change.
func (p *plannedRing) answer(healths []*clusterpb.Health) (Plan, error) {
	now, quorum := p.r.Table, p.r.QuorumFor(p.rf)
	target := ring.Plan(now, p.nodes, p.rf)
	slots := make([]ring.Slot, len(target))
	for i, set := range target {
		slots[i] = ring.Slot{Replicas: set, Quorum: quorum}
	}
	then, err := ring.New(slots, nil)
	if err != nil {
		return Plan{}, err
	}
	o := Plan{
		Name: p.r.Spec.GetName(), Slots: now.Slots(), ReplicationFactor: p.rf, WriteQuorum: quorum,
		Steps: ring.StepsLeft(now, target, quorum), Rounds: ring.Rounds(now, target, quorum),
		Pace: p.st.Settings().GetMoveSeriesPerSecond(), Nodes: []PlanNode{},
	}
	o.Before, o.After = p.outlook(now, p.holders()), p.outlook(then, p.nodes)
	o.countMoves(p, target, then, health.EstimateArrivals(p.st, p.r, target, healths))
	o.countTenants(p, then)
	return o, nil
}

// holders returns the ring's nodes, plus any other nodes that still hold its slots.
func (p *plannedRing) holders() []ring.Node {
	nodes := p.st.Eligible(p.r)
	for store := range p.r.Table.Held() {
		if slices.ContainsFunc(nodes, func(n ring.Node) bool { return n.Store == store }) {
			continue
		}
		if m := p.st.Holder(store); m != nil {
			nodes = append(nodes, memberNode(m))
		}
	}
	slices.SortFunc(nodes, func(a, b ring.Node) int { return cmp.Compare(a.Store, b.Store) })
	return nodes
}
