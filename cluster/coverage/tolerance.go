package coverage

import (
	"math"
	"math/bits"
	"slices"

	"github.com/muster-metrics/muster/ring"
)

// Tolerance returns how many arbitrary nodes may fail before queries for these slots and this time
// range fail with 503. It is negative if they already fail.
func (p Part) Tolerance() int { return p.toleranceWithout() }

// Needs reports whether queries for these slots and this time range would fail with 503 without the
// given nodes.
func (p Part) Needs(nodes ...ring.Store) bool { return p.toleranceWithout(nodes...) < 0 }

func (p Part) toleranceWithout(nodes ...ring.Store) int {
	if p.Verdict >= Unavailable {
		return -1
	}
	// Each finished target can serve the samples alone, so each adds one tolerated failure.
	// The replicas on other nodes add the number of failures that they can survive without losing their
	// read quorum.
	without, targets := slices.Clone(nodes), 0
	for _, t := range p.Targets {
		if t.Level >= Salvaged && !slices.Contains(nodes, t.Store) {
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
	// Without a read quorum, every remaining copy must respond.
	tolerance := NoLimit
	for _, r := range p.Holders() {
		switch {
		case slices.ContainsFunc(nodes, r.Nodes.Has):
			return -1
		case r.Nodes.Len() > 0:
			tolerance = 0
		}
	}
	return tolerance
}

// NoLimit means that any number of nodes may fail. It is the failure tolerance of epochs in which no
// write was acknowledged.
const NoLimit = math.MaxInt

// readTolerance returns how many arbitrary nodes may fail before the readable replicas drop below
// the required number. It is negative if too few are readable already.
func readTolerance(replicas []ring.Set, need int) int {
	have, disjoint := 0, true // disjoint stays true if each replica is on exactly one node and no node has two replicas
	var seen ring.Set
	for _, nodes := range replicas {
		if nodes.Len() == 0 {
			continue
		}
		have++
		disjoint = disjoint && nodes.Len() == 1 && !seen.Has(nodes.At(0))
		seen = seen.With(nodes.At(0))
	}
	switch {
	case have < need:
		return -1
	case need == 0:
		return NoLimit
	case disjoint:
		return have - need
	}
	least := NoLimit
	for fail := range 1 << len(replicas) { // bit mask of the failing replicas
		if bits.OnesCount(uint(fail)) == have-need+1 {
			if n := nodesOfAll(replicas, fail); n > 0 {
				least = min(least, n-1)
			}
		}
	}
	return least
}

// nodesOfAll returns how many nodes must fail to make all replicas in the bit mask unreadable. It
// returns 0 if one of these replicas is unreadable already.
func nodesOfAll(replicas []ring.Set, mask int) int {
	var seen []ring.Store
	for i, nodes := range replicas {
		if mask&(1<<i) == 0 {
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
