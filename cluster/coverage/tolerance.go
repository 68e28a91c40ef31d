package coverage

import (
	"math"
	"math/bits"
	"slices"

	"github.com/muster-metrics/muster/ring"
)

// Tolerance returns how many nodes may fail, whichever they are, before queries about the part get
// 503. It is negative if they already do.
func (p Part) Tolerance() int { return p.toleranceWithout(0) }

// Needs says whether queries about the part would get 503 without a node.
func (p Part) Needs(node ring.Store) bool { return p.toleranceWithout(node) < 0 }

func (p Part) toleranceWithout(node ring.Store) int {
	if p.Verdict >= Unavailable {
		return -1
	}
	// Each finished target is enough alone. The replicas on other nodes add what their quorum tolerates.
	without, targets := []ring.Store{node}, 0
	for _, t := range p.Targets {
		if t.Level >= Salvaged && t.Store != node {
			without, targets = append(without, t.Store), targets+1
		}
	}
	var quorum []ring.Set
	for _, r := range p.Replicas {
		if r.Level >= Fetched {
			for _, s := range without {
				r.Nodes = r.Nodes.Without(s)
			}
			quorum = append(quorum, r.Nodes)
		}
	}
	if targets > 0 || len(quorum) >= p.Need {
		return targets + readTolerance(quorum, p.Need)
	}
	// Without a read quorum, each remaining copy must answer.
	tolerance := NoLimit
	for _, r := range p.Holders() {
		switch {
		case r.Nodes.Has(node):
			return -1
		case r.Nodes.Len() > 0:
			tolerance = 0
		}
	}
	return tolerance
}

// NoLimit is the tolerance of spans in which no write was acknowledged.
const NoLimit = math.MaxInt

// readTolerance returns how many nodes may fail, whichever they are, before fewer than need of
// the replicas can be read. It is negative if fewer can be read already.
func readTolerance(replicas []ring.Set, need int) int {
	have, apart := 0, true // apart: each replica is on one node, which has no other
	var seen ring.Set
	for _, nodes := range replicas {
		if nodes.Len() == 0 {
			continue
		}
		have++
		apart = apart && nodes.Len() == 1 && !seen.Has(nodes.At(0))
		seen = seen.With(nodes.At(0))
	}
	switch {
	case have < need:
		return -1
	case need == 0:
		return NoLimit
	case apart:
		return have - need
	}
	least := NoLimit
	for fail := range 1 << len(replicas) { // the replicas that fail, a bit for each
		if bits.OnesCount(uint(fail)) == have-need+1 {
			if n := nodesOfAll(replicas, fail); n > 0 {
				least = min(least, n-1)
			}
		}
	}
	return least
}

// nodesOfAll counts the nodes that have to fail so that none of some replicas can be read. It is
// 0 if one of them cannot be read already.
func nodesOfAll(replicas []ring.Set, some int) int {
	var seen []ring.Store
	for i, nodes := range replicas {
		if some&(1<<i) == 0 {
			continue
		}
		if nodes.Len() == 0 {
			return 0
		}
		for k := range nodes.Len() {
			if !slices.Contains(seen, nodes.At(k)) {
				seen = append(seen, nodes.At(k))
			}
		}
	}
	return len(seen)
}
