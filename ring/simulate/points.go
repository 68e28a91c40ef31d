package simulate

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/muster-metrics/muster/ring"
)

// Node is a node of the simulated cluster.
type Node struct {
	// Weight is the node's share relative to other nodes; 0 means the default weight. Only the slot
	// table strategy uses it.
	Weight uint32
	Zone   int
	// Gone is true if the node was removed. Its number is never reused.
	Gone bool
}

// point is one of a node's positions on the hash ring.
type point struct {
	at   uint64
	node int32
}

// Ketama returns the layout of a hash ring on which each node has the given number of sections. A
// key belongs to the next section on the ring. Its other replicas go to the following sections of
// other nodes, preferring the zones with the fewest replicas so far.
func Ketama(nodes []Node, rf, sections int) Layout {
	var points []point
	for i, n := range nodes {
		for s := range sections {
			if !n.Gone {
				points = append(points, point{uint64(ring.KeyOf(uint64(i)+1, uint64(s))), int32(i)})
			}
		}
	}
	return aroundTheRing(nodes, points, rf)
}

// Tokens gives each node random positions on the ring, and places replicas like Ketama. A
// node keeps its positions while others join and leave.
func Tokens(nodes []Node, rf, tokens int, seed uint64) Layout {
	var points []point
	for i, n := range nodes {
		rng := rand.New(rand.NewPCG(seed, uint64(i)))
		for range tokens {
			if !n.Gone {
				points = append(points, point{rng.Uint64(), int32(i)})
			}
		}
	}
	return aroundTheRing(nodes, points, rf)
}

// aroundTheRing builds a layout by finding the replicas for the key range that ends at each
// position on the hash ring.
func aroundTheRing(nodes []Node, points []point, rf int) Layout {
	slices.SortFunc(points, func(a, b point) int { return cmp.Compare(a.at, b.at) })
	points = slices.CompactFunc(points, func(a, b point) bool { return a.at == b.at })
	zones, living := 0, 0
	for _, n := range nodes {
		zones = max(zones, n.Zone+1)
		if !n.Gone {
			living++
		}
	}
	w := walk{nodes: nodes, points: points, rf: min(rf, living), inZone: make([]int, zones), room: make([]int, zones)}
	for _, n := range nodes {
		if !n.Gone {
			w.room[n.Zone]++
		}
	}
	var l Layout
	for i, p := range points {
		l.ends, l.sets = append(l.ends, p.at), append(l.sets, w.from(i))
	}
	if n := len(l.ends); n > 0 && l.ends[n-1] != ^uint64(0) { // keys after the last point wrap around to the first point
		l.ends, l.sets = append(l.ends, ^uint64(0)), append(l.sets, l.sets[0])
	}
	return l
}

// walk collects replicas by walking along the hash ring from a starting point.
type walk struct {
	nodes  []Node
	points []point
	rf     int
	inZone []int // number of replicas chosen so far in each zone
	room   []int // number of remaining nodes in each zone
}

// from returns the replica set that starts at position i of the hash ring. It picks
// successive nodes from the zones with the fewest replicas so far, ignoring zones that have no
// unused node.
func (w *walk) from(i int) ring.Set {
	clear(w.inZone)
	var set ring.Set
	for steps := 0; set.Len() < w.rf && steps < len(w.points); steps++ {
		p := w.points[(i+steps)%len(w.points)]
		zone, store := w.nodes[p.node].Zone, ring.Store(p.node+1)
		if set.Has(store) || w.inZone[zone] > w.fewest() {
			continue
		}
		set = set.With(store)
		w.inZone[zone]++
	}
	return set
}

// fewest returns the lowest replica count among the zones that still have an unused node.
func (w *walk) fewest() int {
	least := ring.MaxReplicas
	for z, n := range w.inZone {
		if n < w.room[z] {
			least = min(least, n)
		}
	}
	return least
}
