package ring

import (
	"cmp"
	"slices"
)

// DefaultWeight is the default weight of a node.
const DefaultWeight = 100

// Node is a node that the planner may use.
type Node struct {
	Store Store
	// Weight determines the node's share of slots relative to other nodes. 0 means DefaultWeight.
	Weight uint32
	// Zone is the node's failure domain. All nodes without a zone count as one zone.
	Zone string
}

// share is a fractional number of slots: whole + num/den, with num < den.
type share struct {
	whole, num, den int64
}

func (s share) float() float64 { return float64(s.whole) + float64(s.num)/float64(s.den) }

// floor and ceil round the share down and up to a whole number of slots.
func (s share) floor() int64 { return s.whole }

func (s share) ceil() int64 {
	if s.num > 0 {
		return s.whole + 1
	}
	return s.whole
}

// nodeShares holds the nodes of a plan and each node's share of the replicas.
type nodeShares struct {
	nodes            []Node // sorted by store, without duplicates
	index            map[Store]int
	slots            int
	rf               int   // replicas per slot, at most the number of nodes
	zone             []int // zone index of each node
	zones            int
	shares           []share
	zoneMin, zoneMax []int64 // minimum and maximum total number of replicas in each zone
}

// newNodeShares sorts the nodes, so that their input order does not matter, and computes their
// shares. It drops duplicates and nodes without a store.
func newNodeShares(nodes []Node, slots, rf int) *nodeShares {
	c := &nodeShares{slots: slots, index: map[Store]int{}}
	c.nodes = slices.SortedFunc(slices.Values(nodes), func(a, b Node) int { return cmp.Compare(a.Store, b.Store) })
	c.nodes = slices.DeleteFunc(c.nodes, func(n Node) bool { return n.Store == 0 })
	c.nodes = slices.CompactFunc(c.nodes, func(a, b Node) bool { return a.Store == b.Store })
	c.rf = max(0, min(rf, len(c.nodes), MaxReplicas))
	zones := map[string]int{}
	for i := range c.nodes {
		n := &c.nodes[i]
		if n.Weight == 0 {
			n.Weight = DefaultWeight
		}
		if _, ok := zones[n.Zone]; !ok {
			zones[n.Zone] = len(zones)
		}
		c.zone = append(c.zone, zones[n.Zone])
		c.index[n.Store] = i
	}
	c.zones = len(zones)
	c.computeShares()
	return c
}

// Shares returns how many slots each node should hold, in the order of nodes. Shares are
// proportional to the weights and capped at the number of slots. They are shifted between zones by
// up to 25% if that spreads replicas better. An unusable node gets 0.
func Shares(nodes []Node, slots, rf int) []float64 {
	c := newNodeShares(nodes, slots, rf)
	out := make([]float64, len(nodes))
	for i, n := range nodes {
		if j, ok := c.index[n.Store]; ok {
			out[i] = c.shares[j].float()
		}
	}
	return out
}

func (c *nodeShares) computeShares() {
	n := len(c.nodes)
	c.shares = make([]share, n)
	c.zoneMin, c.zoneMax = make([]int64, c.zones), make([]int64, c.zones)
	total := int64(c.slots) * int64(c.rf)
	all, caps := make([]int, n), make([]int64, n)
	for i := range n {
		all[i], caps[i] = i, int64(c.slots)
	}
	c.distribute(all, total, caps)
	for i, s := range c.shares {
		quarter := (s.whole*5*s.den + 5*s.num) / (4 * s.den)
		caps[i] = min(int64(c.slots), max(s.ceil(), quarter))
	}
	c.boundZones(caps, total)
	c.distributeByZone(caps, total)
}

// distribute divides a total number of replicas among the given nodes in proportion to
// their weights. Each node gets at most its cap, and the excess goes to the remaining nodes.
func (c *nodeShares) distribute(members []int, total int64, caps []int64) {
	free := slices.Clone(members)
	weight := int64(0)
	for _, i := range free {
		weight += int64(c.nodes[i].Weight)
	}
	for len(free) > 0 {
		full := 0
		left, w := total, weight
		free = slices.DeleteFunc(free, func(i int) bool {
			if total*int64(c.nodes[i].Weight) < caps[i]*weight {
				return false
			}
			c.shares[i] = share{caps[i], 0, 1}
			left, w, full = left-caps[i], w-int64(c.nodes[i].Weight), full+1
			return true
		})
		if full == 0 {
			break
		}
		total, weight = left, w
	}
	for _, i := range free {
		p := max(0, total) * int64(c.nodes[i].Weight)
		c.shares[i] = share{p / weight, p % weight, weight}
	}
}

// boundZones computes the minimum and maximum number of replicas in each zone when replicas are
// spread as widely as the nodes' caps allow. The kth replica of a slot in one zone adds k-1 pairs
// that fail together, so every zone takes one replica of each slot, if it has the capacity, before
// any zone takes a second.
func (c *nodeShares) boundZones(caps []int64, total int64) {
	room := make([]int64, c.zones)
	for i, z := range c.zone {
		room[z] += caps[i]
	}
	if c.zones == 0 {
		return
	}
	for level := int64(1); ; level++ {
		sum := int64(0)
		for z := range c.zones {
			c.zoneMin[z] = min((level-1)*int64(c.slots), room[z])
			c.zoneMax[z] = min(level*int64(c.slots), room[z])
			sum += c.zoneMax[z]
		}
		if sum >= total || level > MaxReplicas {
			return
		}
	}
}

// distributeByZone redistributes the replicas among the nodes so that every zone stays within its
// minimum and maximum. It uses bisection to find the zones that are at a bound.
func (c *nodeShares) distributeByZone(caps []int64, total int64) {
	parts := make([]float64, c.zones)
	fill := func(level float64) (sum float64) {
		clear(parts)
		for i, z := range c.zone {
			parts[z] += min(float64(caps[i]), level*float64(c.nodes[i].Weight))
		}
		for z := range parts {
			sum += min(max(parts[z], float64(c.zoneMin[z])), float64(c.zoneMax[z]))
		}
		return sum
	}
	below, above := 0.0, float64(c.slots)
	for range 64 {
		if mid := (below + above) / 2; fill(mid) < float64(total) {
			below = mid
		} else {
			above = mid
		}
	}
	fill(above)
	const near = 1e-6
	var free []int
	for z := range c.zones {
		var members []int
		for i := range c.nodes {
			if c.zone[i] == z {
				members = append(members, i)
			}
		}
		switch {
		case parts[z] < float64(c.zoneMin[z])-near:
			c.distribute(members, c.zoneMin[z], caps)
			total -= c.zoneMin[z]
		case parts[z] > float64(c.zoneMax[z])+near:
			c.distribute(members, c.zoneMax[z], caps)
			total -= c.zoneMax[z]
		default:
			free = append(free, members...)
		}
	}
	c.distribute(free, total, caps)
}

// quotas rounds the shares to whole slots while preserving their sum. It first rounds up for nodes
// that already hold more than the rounded-down share, which saves a move, and then for the nodes
// with the largest fractional part.
func (c *nodeShares) quotas(held []int64) []int64 {
	quota := make([]int64, len(c.nodes))
	order := make([]int, len(c.nodes))
	inZone := make([]int64, c.zones)
	left := int64(c.slots) * int64(c.rf)
	for i, s := range c.shares {
		quota[i], order[i] = s.floor(), i
		left -= quota[i]
		inZone[c.zone[i]] += quota[i]
	}
	slices.SortStableFunc(order, func(a, b int) int {
		sa, sb := c.shares[a], c.shares[b]
		return cmp.Or(
			-cmp.Compare(min(1, max(0, held[a]-quota[a])), min(1, max(0, held[b]-quota[b]))),
			-cmp.Compare(float64(sa.num)/float64(sa.den), float64(sb.num)/float64(sb.den)),
		)
	})
	up := func(may func(i int) bool) {
		for _, i := range order {
			if left > 0 && quota[i] < c.shares[i].ceil() && may(i) {
				quota[i]++
				inZone[c.zone[i]]++
				left--
			}
		}
	}
	up(func(i int) bool { return inZone[c.zone[i]] < c.zoneMin[c.zone[i]] })
	up(func(i int) bool { return inZone[c.zone[i]] < c.zoneMax[c.zone[i]] })
	up(func(int) bool { return true })
	return quota
}
