package ring

import (
	"cmp"
	"maps"
	"slices"
)

// TenantLoad is a tenant's slots and the number of its active series.
type TenantLoad struct {
	Shards Shards
	Series float64
}

// TenantOutlook describes how a table spreads tenants over its nodes.
type TenantOutlook struct {
	// Tenants and Series count the tenants and the series of which each node has a replica. A tenant's
	// series are taken to be spread evenly over its shards.
	Tenants map[Store]int
	Series  map[Store]float64
	// Stopped is the number of tenants with a slot that loses its write quorum when two nodes fail,
	// averaged over all pairs of nodes. Worst is that number for the worst pair, A and B.
	Stopped float64
	Worst   int
	A, B    Store
}

// TenantOutlookOf returns the TenantOutlook of a table whose slots are held by the given nodes. Like
// OutlookOf, it does not count slots that already have no quorum as lost.
func TenantOutlookOf(t *Table, nodes []Node, tenants []TenantLoad) TenantOutlook {
	type group struct {
		tenants int
		series  float64
	}
	groups := map[Shards]group{} // at most twice as many as slots, however many tenants there are
	for _, one := range tenants {
		g := groups[one.Shards]
		groups[one.Shards] = group{g.tenants + 1, g.series + one.Series}
	}
	c := newNodeShares(nodes, 1, 1)
	o, lost := TenantOutlook{Tenants: map[Store]int{}, Series: map[Store]float64{}}, newLosses(len(c.nodes))
	// The fixed order makes the floating-point sums reproducible.
	for _, s := range slices.SortedFunc(maps.Keys(groups), func(a, b Shards) int { return cmp.Or(a.First-b.First, a.Count-b.Count) }) {
		g, slots := groups[s], t.slots[s.First:s.First+s.Count]
		held := map[Store]int{}
		for i := range slots {
			for k := range slots[i].Replicas.Len() {
				held[slots[i].Replicas.At(k)]++
			}
		}
		for store, n := range held {
			o.Tenants[store] += g.tenants
			o.Series[store] += g.series * float64(n) / float64(s.Count)
		}
		lost.tenants(c, slots, g.tenants)
	}
	two := lost.sum(c)
	o.Stopped, o.Worst, o.A, o.B = float64(two.Slots)/float64(max(1, two.Pairs)), two.Worst, two.A, two.B
	return o
}

// tenants counts n tenants that use the same slots, in place of counting slots. A pair of
// nodes stops them once, however many of the slots lose their quorum.
func (l *losses) tenants(c *nodeShares, slots []Slot, n int) {
	alone, pairs := map[int]bool{}, map[[2]int]bool{} // the nodes and pairs that some slot cannot lose
	members := make([]int, 0, MaxReplicas)
	for i := range slots {
		s := &slots[i]
		members = members[:0]
		for k := range s.Replicas.Len() {
			if node, known := c.index[s.Replicas.At(k)]; known {
				members = append(members, node)
			}
		}
		for k, a := range members {
			switch s.Replicas.Len() - s.Quorum {
			case 0:
				alone[a] = true
			case 1:
				for _, b := range members[k+1:] {
					pairs[[2]int{min(a, b), max(a, b)}] = true
				}
			}
		}
	}
	needed := slices.Sorted(maps.Keys(alone))
	for k, a := range needed {
		l.alone[a] += n
		for _, b := range needed[k+1:] {
			l.beyond[a*len(l.alone)+b] -= int32(n)
		}
	}
	for p := range pairs {
		if !alone[p[0]] && !alone[p[1]] {
			l.beyond[p[0]*len(l.alone)+p[1]] += int32(n)
		}
	}
}
