package ring

import (
	"cmp"
	"slices"
)

// fill assigns every missing replica to a node that has fewer slots than its quota. If
// all such nodes already hold the slot, it uses another node, and a later pass corrects the
// imbalance.
func (p *plan) fill() {
	for s := range p.rows {
		for n := p.replicas(s); n < p.rf; n++ {
			p.put(s, p.position(s, none), p.pickNode(s, none))
		}
	}
}

// level moves replicas from nodes with more slots than their quota to nodes with fewer.
// If all underloaded nodes already hold the slot, the replica is left for the final optimisation
// pass.
func (p *plan) level() {
	for _, s := range p.shuffledSlots() {
		for at, a := range p.rows[s] {
			if a == none || p.deficit(a) >= 0 {
				continue
			}
			if b := p.pickNode(s, a); b != none && p.deficit(b) > 0 {
				p.put(s, at, b)
			}
		}
	}
}

// pickNode returns the node that should replace the given node in slot s, or fill an empty
// position. It prefers nodes with fewer slots than their quota, then the fewest additional
// same-zone replica pairs, then the node furthest below its quota. It returns the constant none if
// all nodes already hold the slot.
func (p *plan) pickNode(s int, from int16) int16 {
	best, bestPairs := none, 0
	for i := range int16(len(p.nodes)) {
		if p.position(s, i) >= 0 {
			continue
		}
		pairs, order := p.pairs(s, from, i), -1
		if best != none {
			order = cmp.Or(
				cmp.Compare(min(p.deficit(best), 1), min(p.deficit(i), 1)),
				cmp.Compare(pairs, bestPairs),
				cmp.Compare(p.deficit(best), p.deficit(i)),
			)
		}
		if order < 0 || order == 0 && pseudoRandom(s, p.nodes[i].Store) < pseudoRandom(s, p.nodes[best].Store) {
			best, bestPairs = i, pairs
		}
	}
	return best
}

// shuffledSlots returns the slots in a pseudo-random order that depends on the receiving
// nodes. Otherwise a node that joins would share all its slots with the one that joined
// before it.
func (p *plan) shuffledSlots() []int {
	order := make([]int, p.slots)
	var seed Store
	for i, n := range p.nodes {
		if p.deficit(int16(i)) > 0 {
			seed = seed*31 + n.Store
		}
	}
	for s := range order {
		order[s] = s
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(pseudoRandom(a, seed), pseudoRandom(b, seed)) })
	return order
}

// extraMoves returns by how much the number of moved replicas changes if the second node replaces
// the first in slot s. It is zero or negative if the second node held the slot before planning.
func (p *plan) extraMoves(s int, from, to int16) int {
	c := 0
	for _, i := range p.before[s] {
		switch i {
		case from:
			c++
		case to:
			c--
		}
	}
	return c
}

// heldBefore reports whether node i held slot s before planning.
func (p *plan) heldBefore(s int, i int16) bool { return slices.Contains(p.before[s][:], i) }

func (p *plan) deficit(i int16) int64 { return p.quota[i] - p.held[i] }
