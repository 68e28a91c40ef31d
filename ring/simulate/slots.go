package simulate

import (
	"strconv"

	"github.com/muster-metrics/muster/ring"
)

// planned converts the remaining simulated nodes to the planner's node type.
func planned(nodes []Node) []ring.Node {
	var out []ring.Node
	for i, n := range nodes {
		if !n.Gone {
			out = append(out, ring.Node{Store: ring.Store(i + 1), Weight: n.Weight, Zone: strconv.Itoa(n.Zone)})
		}
	}
	return out
}

// Slots returns the replicas that muster's planner assigns to each slot. The first argument is the
// table to start from, or nil.
func Slots(before []ring.Set, nodes []Node, rf, slots int) ([]ring.Set, error) {
	if before == nil {
		before = make([]ring.Set, slots)
	}
	held := make([]ring.Slot, len(before))
	for i, s := range before {
		held[i].Replicas = s
	}
	t, err := ring.New(held, nil)
	if err != nil {
		return nil, err
	}
	return ring.Plan(t, planned(nodes), rf), nil
}

// FewSets returns a slot table with as few distinct replica sets as possible. Nodes from different
// zones form groups that share all their slots. If the last group is incomplete, it is filled with
// the first nodes.
func FewSets(nodes []Node, rf, slots int) []ring.Set {
	zones := map[int][]ring.Store{}
	n, living := 0, 0
	for i, node := range nodes {
		if !node.Gone {
			zones[node.Zone] = append(zones[node.Zone], ring.Store(i+1))
			n, living = max(n, node.Zone+1), living+1
		}
	}
	var row []ring.Store // stores interleaved by zone, so that neighbours are in different zones
	for len(row) < living {
		for z := range n {
			if left := zones[z]; len(left) > 0 {
				row, zones[z] = append(row, left[0]), left[1:]
			}
		}
	}
	rf = min(rf, living)
	var groups []ring.Set
	for i := 0; rf > 0 && i < living; i += rf {
		var g ring.Set
		for k := range rf {
			g = g.With(row[(i+k)%living])
		}
		groups = append(groups, g)
	}
	out := make([]ring.Set, slots)
	for s := range out {
		if len(groups) > 0 {
			out[s] = groups[s%len(groups)]
		}
	}
	return out
}
