package ring

import (
	"math"
	"slices"
)

// refine gives every node its share and minimises the number of replicas that the plan moves.
// Placing replicas is a minimum-cost flow problem, and a flow is optimal if its residual network
// has no negative cycle. Here a negative cycle is a chain of replacements that either corrects the
// slot counts of two nodes, or saves moves without changing any slot count beyond the rounding of
// shares. refine applies such cycles until none is left. The result has the fewest same-zone
// replica pairs that the shares allow and, subject to that, the fewest moves. In very large rings
// refine stops after a bounded amount of work, which may leave a few unnecessary moves.
func (p *plan) refine() {
	if slices.Equal(p.held, p.quota) && p.moves() <= p.leastMoves() || len(p.nodes) > maxRefined {
		return
	}
	r := newResidual(p)
	for r.work < maxWork {
		cycle := r.negativeCycle()
		if cycle == nil {
			return
		}
		r.applyCycle(cycle)
	}
}

const (
	maxRefined  = 2000    // maximum number of nodes for the flow optimisation, whose graph grows quadratically with them
	maxWork     = 1 << 27 // maximum number of graph edges that the optimisation examines, which takes under half a second
	pairCost    = 1 << 13 // cost of two replicas in one zone; exceeds the total cost of the moves in any cycle
	unbalanced  = 1 << 26 // cost of a node with too many or too few slots; exceeds the total pairCost in any cycle
	unreachable = math.MaxInt32 / 4
)

// moves counts the replicas that the plan moves to another node.
func (p *plan) moves() int64 {
	n := int64(0)
	for s := range p.rows {
		for _, i := range p.rows[s] {
			if i != none && !p.heldBefore(s, i) {
				n++
			}
		}
	}
	return n
}

// leastMoves returns a lower bound on the number of replicas that any balanced plan must move. It
// is the larger of two counts: the slots that nodes must gain to reach their fair number, and the
// replicas that must be placed anew because a node or a slot cannot keep all of its current
// replicas.
func (p *plan) leastMoves() int64 {
	held, lack := make([]int64, len(p.nodes)), int64(0)
	inSlots, inNodes := int64(0), int64(0)
	for _, was := range p.before {
		n := 0
		for _, i := range was {
			if i != none {
				held[i]++
				n++
			}
		}
		inSlots += int64(min(n, p.rf))
	}
	for i, s := range p.shares {
		lack += max(0, s.floor()-held[i])
		inNodes += min(held[i], s.ceil())
	}
	return max(lack, int64(p.slots*p.rf)-min(inSlots, inNodes))
}

// residual is the residual flow network of a plan. For each pair of nodes it records the
// cheapest slot in which one node can replace the other. An extra vertex connects the nodes whose
// fractional number of slots can be rounded either way.
type residual struct {
	*plan
	n    int     // number of vertices
	cost []int32 // cost of replacing one node by another in a slot, at index from*n+to
	slot []int32 // the slot in which replacing one node by another is cheapest, at index from*n+to
	of   [][]int32
	work int
}

func newResidual(p *plan) *residual {
	n := len(p.nodes) + 1
	r := &residual{plan: p, n: n, cost: make([]int32, n*n), slot: make([]int32, n*n), of: make([][]int32, len(p.nodes))}
	for s := range p.rows {
		for _, i := range p.rows[s] {
			if i != none {
				r.of[i] = append(r.of[i], int32(s))
			}
		}
	}
	for i := range p.nodes {
		r.updateNode(int16(i))
	}
	r.updateRounding()
	return r
}

// updateNode recomputes the cheapest way for each other node to replace node x.
func (r *residual) updateNode(x int16) {
	cost, slot := r.cost[int(x)*r.n:][:r.n-1], r.slot[int(x)*r.n:][:r.n-1]
	for y := range cost {
		cost[y] = unreachable
	}
	r.of[x] = slices.DeleteFunc(r.of[x], func(s int32) bool { return r.position(int(s), x) < 0 })
	in := make([]int32, r.zones)
	for _, s := range r.of[x] {
		for z := range in {
			in[z] = pairCost * int32(r.inZone(int(s), z)-r.inZone(int(s), r.zone[x])+1)
		}
		in[r.zone[x]] = 0
		gone := int32(0)
		if r.heldBefore(int(s), x) {
			gone = 1
		}
		for y := range cost {
			if c := in[r.zone[y]] + gone; c < cost[y] && r.position(int(s), int16(y)) < 0 {
				cost[y], slot[y] = c, s
			}
		}
		for _, y := range r.before[s] {
			if y == none || r.position(int(s), y) >= 0 {
				continue
			}
			if c := in[r.zone[y]] + gone - 1; c < cost[y] {
				cost[y], slot[y] = c, s
			}
		}
	}
	r.work += len(r.of[x]) * r.n
}

// updateRounding recomputes which nodes may gain or lose a slot and stay within one slot of their
// fair number, and which nodes must do so to get there.
func (r *residual) updateRounding() {
	last := r.n - 1
	for i, s := range r.shares {
		r.cost[i*r.n+last], r.cost[last*r.n+i] = unreachable, unreachable
		switch {
		case r.held[i] < s.floor():
			r.cost[i*r.n+last] = -unbalanced
		case r.held[i] < s.ceil():
			r.cost[i*r.n+last] = 0
		}
		switch {
		case r.held[i] > s.ceil():
			r.cost[last*r.n+i] = -unbalanced
		case r.held[i] > s.floor():
			r.cost[last*r.n+i] = 0
		}
	}
	r.cost[last*r.n+last] = unreachable
}

// negativeCycle uses the Bellman-Ford algorithm to find a cycle of negative cost. It returns nil if
// there is none.
func (r *residual) negativeCycle() []int {
	dist, via := make([]int32, r.n), make([]int, r.n)
	for i := range via {
		via[i] = -1
	}
	for r.work < maxWork {
		changed := false
		for x := range r.n {
			from := dist[x]
			for y, c := range r.cost[x*r.n:][:r.n] {
				if c < unreachable && from+c < dist[y] {
					dist[y], via[y], changed = from+c, x, true
				}
			}
		}
		r.work += r.n * r.n
		if !changed {
			return nil
		}
		if c := findCycle(via); c != nil {
			return c
		}
	}
	return nil
}

// findCycle returns a cycle in a graph given as each vertex's predecessor, or nil if there is none.
func findCycle(via []int) []int {
	seen := make([]int, len(via)) // for each visited vertex, 1 + the start vertex of the search that reached it
	for start := range via {
		x := start
		for x >= 0 && seen[x] == 0 {
			seen[x] = start + 1
			x = via[x]
		}
		if x < 0 || seen[x] != start+1 {
			continue
		}
		way := []int{x}
		for y := via[x]; y != x; y = via[y] {
			way = append(way, y)
		}
		slices.Reverse(way)
		return way
	}
	return nil
}

// applyCycle performs the replica replacements along a negative-cost cycle of the flow network. Two
// replacements in the same slot may together cost more than the sum of their individual costs. If
// the cycle then saves nothing, all its replacements are undone, and one of the two edges is
// disabled until its node's costs are recomputed.
func (r *residual) applyCycle(cycle []int) {
	type hop struct {
		s, at    int
		from, to int16
	}
	var hops []hop
	total, last := int32(0), r.n-1
	for i, from := range cycle {
		to := cycle[(i+1)%len(cycle)]
		if from == last || to == last {
			total += r.cost[from*r.n+to]
			continue
		}
		h := hop{s: int(r.slot[from*r.n+to]), from: int16(from), to: int16(to)}
		h.at = r.position(h.s, h.from)
		total += pairCost*int32(r.pairs(h.s, h.from, h.to)) + int32(r.plan.extraMoves(h.s, h.from, h.to))
		r.put(h.s, h.at, h.to)
		hops = append(hops, h)
	}
	if total >= 0 {
		for _, h := range slices.Backward(hops) {
			r.put(h.s, h.at, h.from)
		}
		h := hops[0]
		for i, g := range hops {
			if slices.ContainsFunc(hops[:i], func(o hop) bool { return o.s == g.s }) {
				h = g
			}
		}
		r.cost[int(h.from)*r.n+int(h.to)] = unreachable
		return
	}
	var stale []int16
	for _, h := range hops {
		r.of[h.to] = append(r.of[h.to], int32(h.s))
		stale = append(append(stale, h.from), r.rows[h.s][:]...)
	}
	slices.Sort(stale)
	for _, x := range slices.Compact(stale) {
		if x != none {
			r.updateNode(x)
		}
	}
	r.updateRounding()
}
