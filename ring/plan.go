package ring

import "slices"

// A row holds a slot's replicas during planning, as node indices. An empty position has the value
// -1 (the constant none).
type row [MaxReplicas]int16

const none int16 = -1

var emptyRow = row{none, none, none, none, none}

// plan is the planner's working copy of a slot table.
type plan struct {
	*nodeShares
	rows   []row
	before []row   // each slot's replicas before planning
	held   []int64 // number of slots per node
	quota  []int64
	count  []uint8 // number of replicas by slot and zone
	// most and least are the maximum and minimum number of replicas that each zone has
	// in one slot if replicas are spread evenly over zones.
	most  []uint8
	least []uint8
}

// Plan returns the replicas that each slot should have. The result is deterministic and does not
// depend on the order of nodes. If there are fewer than rf nodes, every node holds every slot. The
// goals, in order of priority, are:
//
//   - A slot's replicas are distinct.
//   - No node has more than 1.25 times its fair share.
//   - Replicas are spread over zones.
//   - Every node is within one slot of its share (see Shares).
//   - As few replicas as possible move.
//
// Slots are assigned to nodes pseudo-randomly. If two nodes shared all their slots, neither could
// take over when the other leaves, and replicas on other nodes would have to move to restore the
// balance.
//
// A replica that stays keeps its position in the set. A new replica takes the position of the
// replica that it replaces.
func Plan(t *Table, nodes []Node, rf int) []Set {
	p := &plan{nodeShares: newNodeShares(nodes, t.Slots(), rf)}
	p.rows = make([]row, p.slots)
	p.held = make([]int64, len(p.nodes))
	p.count = make([]uint8, p.slots*p.zones)
	p.load(t)
	p.quota = p.quotas(p.held)
	p.setZoneLimits()
	p.before = slices.Clone(p.rows)
	p.trim()
	p.fill()
	p.level()
	p.balanceZones()
	p.refine()
	return p.sets()
}

// load copies the table's replicas into the plan, dropping replicas on nodes that are not part of
// the plan.
func (p *plan) load(t *Table) {
	for s := range p.rows {
		p.rows[s] = emptyRow
		set := t.slots[s].Replicas
		for r := range set.Len() {
			if i, ok := p.index[set.At(r)]; ok {
				p.put(s, r, int16(i))
			}
		}
	}
}

// put places node i at the given position in the replica list of slot s, or clears the
// position if i is the constant none.
func (p *plan) put(s, at int, i int16) {
	if old := p.rows[s][at]; old != none {
		p.held[old]--
		p.count[s*p.zones+p.zone[old]]--
	}
	p.rows[s][at] = i
	if i != none {
		p.held[i]++
		p.count[s*p.zones+p.zone[i]]++
	}
}

// position returns the position of node i in slot s, or -1 if the node is not a replica.
func (p *plan) position(s int, i int16) int { return slices.Index(p.rows[s][:], i) }

// pseudoRandom returns a deterministic hash of a slot and a store.
func pseudoRandom(s int, st Store) uint64 { return uint64(KeyOf(uint64(st), uint64(s))) }

func (p *plan) inZone(s, zone int) int { return int(p.count[s*p.zones+zone]) }

// setZoneLimits computes how many replicas of each slot a zone has in an even spread: the number of
// replicas that the zone's nodes should hold, divided by the number of slots, rounded down and up.
func (p *plan) setZoneLimits() {
	sum := make([]int64, p.zones)
	for i, q := range p.quota {
		sum[p.zone[i]] += q
	}
	for _, q := range sum {
		p.least = append(p.least, uint8(q/int64(p.slots)))
		p.most = append(p.most, uint8((q+int64(p.slots)-1)/int64(p.slots)))
	}
}

// pairs returns by how much the number of same-zone replica pairs in slot s changes if
// the second node replaces the first. Either node may be the constant none, to add or remove a
// replica.
func (p *plan) pairs(s int, from, to int16) int {
	d := 0
	if to != none {
		d += p.inZone(s, p.zone[to])
		if from != none && p.zone[from] == p.zone[to] {
			d--
		}
	}
	if from != none {
		d -= p.inZone(s, p.zone[from]) - 1
	}
	return d
}

// replicas returns the number of replicas of slot s.
func (p *plan) replicas(s int) (n int) {
	for _, i := range p.rows[s] {
		if i != none {
			n++
		}
	}
	return n
}

// trim removes replicas from slots that exceed the replication factor. It prefers
// replicas that share a zone, and then replicas on the most overloaded nodes.
func (p *plan) trim() {
	for s := range p.rows {
		for n := p.replicas(s); n > p.rf; n-- {
			worst, at := none, -1
			for r, i := range p.rows[s] {
				if i == none {
					continue
				}
				if at < 0 || p.worse(s, i, worst) {
					worst, at = i, r
				}
			}
			p.put(s, at, none)
		}
	}
}

func (p *plan) worse(s int, a, b int16) bool {
	if d, e := p.pairs(s, a, none), p.pairs(s, b, none); d != e {
		return d < e
	}
	return p.held[a]-p.quota[a] >= p.held[b]-p.quota[b]
}

// sets returns the planned replicas of each slot, in position order.
func (p *plan) sets() []Set {
	out := make([]Set, p.slots)
	for s, r := range p.rows {
		if p.before[s] == emptyRow {
			slices.Sort(r[:])
		}
		for _, i := range r {
			if i != none {
				out[s] = out[s].With(p.nodes[i].Store)
			}
		}
	}
	return out
}
