package health

import (
	"math"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/ring"
)

// Unnamed stands for the custody of a node that is no custodian yet.
const Unnamed = uint64(math.MaxUint64)

// Overlap says how much of a store's history would be lost together with another copy of the
// same slots if a node kept the store and failed: 1000 stands for one other copy of all of it,
// and 125 for one that is in the node's zone only. Copies with a later custody than since do
// not count: of two custodies that collide, the later one has to move.
func (c *Copies) Overlap(of, node ring.Store, since uint64) int {
	const sameNode, sameZone = 1000, 125
	shared, all := 0.0, 0.0
	for _, r := range c.st.AllRings() {
		for sp := range r.Table.Spans() {
			if !sp.Replicas.Has(of) {
				continue
			}
			weight := weightOf(sp)
			all += weight
			for i := range sp.Replicas.Len() {
				other := sp.Replicas.At(i)
				if other == of || c.custody(other) > since {
					continue
				}
				switch nodes := c.nodes(other, sp); {
				case nodes.Len() == 1 && nodes.Has(node):
					shared += sameNode * weight
				case c.allInZoneOf(node, nodes):
					shared += sameZone * weight
				}
			}
		}
	}
	if all == 0 {
		return 0
	}
	return int(shared / all)
}

// weightOf is how much of a ring's history a span is: its slots, times how long they were
// written to. The present ones count as long-lived.
func weightOf(sp ring.Span) float64 {
	const long = 30 * 24 * 60 * 60 * 1000 // milliseconds
	if sp.Current && sp.Lasted == 0 {
		return float64(sp.Slots) * long
	}
	return float64(max(sp.Lasted, 1))
}

// custody is the revision of a store's newest custody; 0 if its node has it.
func (c *Copies) custody(of ring.Store) (newest uint64) {
	for _, one := range c.of[of] {
		newest = max(newest, one.Custody)
	}
	return newest
}

func (c *Copies) allInZoneOf(node ring.Store, nodes ring.Set) bool {
	zone := c.st.Holder(node).GetZone()
	for i := range nodes.Len() {
		if c.st.Holder(nodes.At(i)).GetZone() != zone {
			return false
		}
	}
	return zone != "" && nodes.Len() > 0
}

// Exposed says whether the failure of one node would make some answers incomplete that a spare
// copy of the store on another node would keep complete. The spare needs no samples that are
// older than the returned time, Unix milliseconds.
func (c *Copies) Exposed(of ring.Store, has []Copy) (from int64, exposed bool) {
	const another = ring.Store(math.MaxUint32)
	with := &Copies{st: c.st, reach: c.reach, of: map[ring.Store][]Copy{of: has}}
	from = math.MaxInt64
	for _, r := range c.st.AllRings() {
		for sp := range r.Table.Spans() {
			need := ring.ReadQuorum(sp.Replicas.Len(), sp.Quorum)
			if !sp.Replicas.Has(of) || need == sp.Replicas.Len() { // such slots never survived a failure
				continue
			}
			replicas := c.replicas(sp)
			for i := range replicas {
				if sp.Replicas.At(i) != of {
					continue
				}
				replicas[i] = with.nodes(of, sp)
				if coverage.ReadTolerance(replicas, need) != 0 {
					break
				}
				replicas[i] = replicas[i].With(another)
				if coverage.ReadTolerance(replicas, need) > 0 {
					from, exposed = min(from, c.reach(sp.Written).Begin-c.reach(ring.Period{}).End-1), true
				}
			}
		}
	}
	return from, exposed
}
