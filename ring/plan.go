package ring

import "slices"

// row is the replicas of a slot while it is planned: indices of nodes, none for an empty
// place.
type row [MaxReplicas]int16

const none int16 = -1

var emptyRow = row{none, none, none, none, none}

// plan is a table while it is planned.
type plan struct {
	*nodeShares
	rows   []row
	before []row   // the table before the plan
	held   []int64 // number of slots of each node
	quota  []int64
	count  []uint8 // replicas by slot and zone
	// most is the highest number of replicas that each zone has in one slot if zones are
	// spread evenly.
	most  []uint8 // of each zone in one slot, where zones are spread
	least []uint8
}

// Plan returns the replicas that each slot should have. The result depends on the
// arguments only, and not on the order of the nodes. These goals come first to last: the
// replicas of a slot are distinct; no node has more than 1.25 times its fair share;
// replicas are spread over zones; every node is within one slot of Shares; few replicas
// move. If there are fewer nodes than rf, all of them hold every slot.
//
// Which slots a node gets is pseudo-random. If two nodes shared all their slots, neither
// could take over from the other when it leaves, and replicas of others would have to
// move to restore the balance.
//
// A replica that stays keeps its place in the set. A new one takes the place of the one
// that it replaces.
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

// load takes over the replicas of the table that are on nodes of the plan.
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

// put gives the place at of slot s to node i, or empties it if i is none.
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

// position is the place of node i in slot s; negative if it has none.
func (p *plan) position(s int, i int16) int { return slices.Index(p.rows[s][:], i) }

// pseudoRandom is a number for a node and a slot that is the same everywhere.
func pseudoRandom(s int, st Store) uint64 { return uint64(KeyOf(uint64(st), uint64(s))) }

func (p *plan) inZone(s, zone int) int { return int(p.count[s*p.zones+zone]) }

// setZoneLimits computes how many replicas of a slot each zone has if they are spread
// evenly: its part of all replicas, divided by the number of slots, rounded down and up.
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

// pairs is how many more pairs of replicas of the slot are in one zone if node to
// replaces node from. Both may be none.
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

// replicas is how many replicas the slot has.
func (p *plan) replicas(s int) (n int) {
	for _, i := range p.rows[s] {
		if i != none {
			n++
		}
	}
	return n
}

// trim removes replicas from slots that have more than the replication factor: first
// those in crowded zones, then those of nodes that are most above their quota.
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

// sets returns the planned replicas of each slot, in the order of their places.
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
