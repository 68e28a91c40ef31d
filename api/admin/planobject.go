package admin

import (
	"math"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/ring"
)

// Plan is a preview of how a change to a ring would move its slots. It is not stored.
type Plan struct {
	Name              string `json:"name"`
	Slots             int    `json:"slots"`
	ReplicationFactor int    `json:"replication_factor"`
	WriteQuorum       int    `json:"write_quorum"`
	// Moves counts the slot replicas that would move to a node.
	Moves        int     `json:"moves"`
	MovedPercent float64 `json:"moved_percent"` // percentage of all slot replicas, counted after the change, that would move
	Steps        int     `json:"steps"`         // number of steps, each of which moves one replica
	Rounds       int     `json:"rounds"`        // number of rounds needed if each round moves at most one replica per slot
	Tenants      int     `json:"tenants"`       // number of tenants on the ring
	// NewSeries estimates how many series the nodes would receive, as if all slots of a node had the
	// same number. Seconds is the minimum duration of the slot move at the rate limit in Pace, which
	// is in series per second per node.
	NewSeries int64       `json:"new_series"`
	Pace      int64       `json:"move_series_per_second"`
	Seconds   int64       `json:"seconds"`
	Before    PlanOutlook `json:"before"`
	After     PlanOutlook `json:"after"`
	Nodes     []PlanNode  `json:"nodes"`
}

// PlanNode describes one node before and after a planned ring change.
type PlanNode struct {
	Name   string  `json:"name"`
	Zone   string  `json:"zone"`
	Weight uint32  `json:"weight"`
	Share  float64 `json:"share"` // ideal number of slots for the node's weight
	Now    int     `json:"now"`   // slots held before the change
	Then   int     `json:"then"`  // slots held after the change
	Gains  int     `json:"gains"`
	Loses  int     `json:"loses"`
	// NewSeries estimates how many series the node would receive.
	NewSeries int64 `json:"new_series"`
	// TenantsNow and TenantsThen count the tenants with a shard on the node. SeriesNow and SeriesThen
	// are the series in those shards; they are 0 if the tenants' sizes are unknown.
	TenantsNow  int   `json:"tenants_now"`
	TenantsThen int   `json:"tenants_then"`
	SeriesNow   int64 `json:"series_now"`
	SeriesThen  int64 `json:"series_then"`

	store ring.Store
}

// PlanOutlook describes how evenly a ring's slots are spread over its nodes, and which failures the
// placement tolerates.
type PlanOutlook struct {
	Nodes       int                `json:"nodes"`
	Least       int                `json:"least"` // lowest number of slots on any node
	Most        int                `json:"most"`
	ReplicaSets int                `json:"replica_sets"`
	Apart       int                `json:"slots_in_distinct_zones"`
	Below       int                `json:"slots_below_quorum"`
	Zones       []ring.ZoneOutlook `json:"zones"`
	Two         planTwo            `json:"two_nodes_lost"`
	Stopped     planStopped        `json:"tenants_stopped_by_two_nodes"`
}

// planStopped counts the tenants with a slot that loses its write quorum when two nodes fail.
type planStopped struct {
	Average float64  `json:"average"` // over all node pairs
	Worst   int      `json:"worst"`
	Names   []string `json:"worst_pair"`
}

// planTwo describes the effect of losing any two nodes.
type planTwo struct {
	Pairs    int      `json:"pairs"`
	Touching float64  `json:"touching_percent"` // percentage of node pairs whose loss leaves some slot without a quorum
	Average  float64  `json:"average_percent"`  // percentage of slots without a quorum, averaged over all node pairs
	Worst    float64  `json:"worst_percent"`    // percentage of slots without a quorum for the worst node pair
	Names    []string `json:"worst_pair"`
}

func (p *plannedRing) outlook(t *ring.Table, nodes []ring.Node) PlanOutlook {
	l := ring.OutlookOf(t, nodes)
	o := PlanOutlook{
		Nodes: len(nodes), Least: l.Least, Most: l.Most, ReplicaSets: l.Sets, Apart: l.Apart, Below: l.Below, Zones: l.Zones,
		Two: planTwo{
			Pairs: l.Two.Pairs, Touching: percentOf(l.Two.Touching, l.Two.Pairs),
			Average: percentOf(l.Two.Slots, l.Two.Pairs*t.Slots()), Worst: percentOf(l.Two.Worst, t.Slots()), Names: []string{},
		},
	}
	if l.Two.Worst > 0 {
		o.Two.Names = []string{p.name(l.Two.A), p.name(l.Two.B)}
		slices.Sort(o.Two.Names)
	}
	return o
}

// percentOf returns part/of as a percentage, rounded to two decimals.
func percentOf(part, of int) float64 {
	if of == 0 {
		return 0
	}
	return math.Round(float64(part)/float64(of)*10_000) / 100
}

// name returns the name of a store's node, which is either an existing node or one that the
// planned change adds.
func (p *plannedRing) name(store ring.Store) string {
	if name, planned := p.names[store]; planned {
		return name
	}
	return p.st.Store(store).GetNode()
}

// countMoves fills in the slots that each node would lose and gain.
func (o *Plan) countMoves(p *plannedRing, target []ring.Set, then *ring.Table, arrivals map[ring.Store]float64) {
	now, will, gains, all := p.r.Table.Held(), then.Held(), map[ring.Store]int{}, 0
	for i, set := range target {
		all += set.Len()
		for k := range set.Len() {
			if !p.r.Table.At(i).Replicas.Has(set.At(k)) {
				gains[set.At(k)]++
				o.Moves++
			}
		}
	}
	o.MovedPercent = percentOf(o.Moves, all)
	shares, sum, most := ring.Shares(p.nodes, o.Slots, p.rf), 0.0, 0.0
	for i, n := range p.nodes {
		o.Nodes = append(o.Nodes, PlanNode{
			Name: p.names[n.Store], Zone: n.Zone, Weight: n.Weight, Share: math.Round(shares[i]*100) / 100,
			Now: now[n.Store], Then: will[n.Store], Gains: gains[n.Store], Loses: now[n.Store] + gains[n.Store] - will[n.Store],
			NewSeries: int64(arrivals[n.Store]), store: n.Store,
		})
		sum, most = sum+arrivals[n.Store], max(most, arrivals[n.Store])
		delete(now, n.Store)
	}
	for store, held := range now { // nodes that would no longer hold any slots
		m := p.st.Holder(store)
		o.Nodes = append(o.Nodes, PlanNode{Name: p.name(store), Zone: m.GetZone(), Weight: m.GetWeight(), Now: held, Loses: held, store: store})
	}
	o.NewSeries = int64(sum)
	if o.Pace > 0 {
		o.Seconds = int64(math.Ceil(most / float64(o.Pace)))
	}
	slices.SortFunc(o.Nodes, func(x, y PlanNode) int { return strings.Compare(x.Name, y.Name) })
}

// countTenants fills in each node's tenants and their series, and the tenants that two failed nodes
// would stop.
func (o *Plan) countTenants(p *plannedRing, then *ring.Table) {
	before, after := ring.TenantOutlookOf(p.r.Table, p.holders(), p.tenants), ring.TenantOutlookOf(then, p.nodes, p.tenants)
	o.Tenants, o.Before.Stopped, o.After.Stopped = len(p.tenants), p.stopped(before), p.stopped(after)
	for i := range o.Nodes {
		n := &o.Nodes[i]
		n.TenantsNow, n.SeriesNow = before.Tenants[n.store], int64(math.Round(before.Series[n.store]))
		n.TenantsThen, n.SeriesThen = after.Tenants[n.store], int64(math.Round(after.Series[n.store]))
	}
}

func (p *plannedRing) stopped(l ring.TenantOutlook) planStopped {
	o := planStopped{Average: math.Round(l.Stopped*100) / 100, Worst: l.Worst, Names: []string{}}
	if l.Worst > 0 {
		o.Names = []string{p.name(l.A), p.name(l.B)}
		slices.Sort(o.Names)
	}
	return o
}
