package ring

import (
	"cmp"
	"slices"
)

// Outlook describes a table's resilience to failures: how evenly the slots are spread over nodes
// and zones, and how many slots lose their write quorum if nodes fail. Slots that already have no
// quorum are counted only in the Below field.
type Outlook struct {
	Least, Most int // minimum and maximum number of slots per node
	Sets        int // distinct replica sets
	Apart       int // slots whose replicas are all in different zones
	Below       int // slots with fewer replicas than their quorum
	Zones       []ZoneOutlook
	Two         TwoLost
}

// ZoneOutlook describes the replicas in one zone. The admin API serializes it directly.
type ZoneOutlook struct {
	Zone     string `json:"zone"`
	Nodes    int    `json:"nodes"`
	Replicas int    `json:"replicas"`
	// Below counts the slots that have no quorum while the zone is down.
	Below int `json:"slots_below_quorum_without"`
}

// TwoLost summarises the effect of two simultaneous node failures, over all pairs of nodes.
type TwoLost struct {
	Pairs    int // number of node pairs
	Touching int // pairs whose failure leaves at least one slot without a quorum
	// Slots is the number of slots below their quorum, summed over all pairs.
	Slots int
	// Worst is the highest number of slots that lose their quorum when one pair of nodes fails. A
	// and B are the stores of that pair.
	Worst int
	A, B  Store
}

// OutlookOf returns the Outlook of a table whose slots are held by the given nodes.
func OutlookOf(t *Table, nodes []Node) Outlook {
	c := newNodeShares(nodes, 1, 1)
	held, in := make([]int, len(c.nodes)), make([]int, c.zones)
	o := Outlook{Zones: make([]ZoneOutlook, c.zones)}
	for i, z := range c.zone {
		o.Zones[z].Zone = c.nodes[i].Zone
		o.Zones[z].Nodes++
	}
	sets, lost := map[Set]struct{}{}, newLosses(len(c.nodes))
	for i := range t.slots {
		s := &t.slots[i]
		members := make([]int, 0, MaxReplicas)
		clear(in)
		for k := range s.Replicas.Len() {
			if n, known := c.index[s.Replicas.At(k)]; known {
				members = append(members, n)
				held[n]++
				in[c.zone[n]]++
			}
		}
		slices.Sort(members)
		var set Set
		for _, n := range members {
			set = set.With(c.nodes[n].Store)
		}
		sets[set] = struct{}{}
		spare := s.Replicas.Len() - s.Quorum
		apart := true
		for z, n := range in {
			o.Zones[z].Replicas += n
			apart = apart && n < 2
			if spare >= 0 && n > spare {
				o.Zones[z].Below++
			}
		}
		if apart {
			o.Apart++
		}
		if spare < 0 {
			o.Below++
		}
		lost.slot(members, spare)
	}
	o.Sets, o.Two = len(sets), lost.sum(c)
	if len(held) > 0 {
		o.Least, o.Most = slices.Min(held), slices.Max(held)
	}
	slices.SortFunc(o.Zones, func(a, b ZoneOutlook) int { return cmp.Compare(a.Zone, b.Zone) })
	return o
}

// losses counts the slots that lose their quorum when nodes fail. It stores a count for
// each single node, and for each pair a correction to the sum of the two nodes' counts.
type losses struct {
	alone  []int
	beyond []int32 // correction for each pair of nodes a < b, added to alone[a]+alone[b]; at index a*len(alone)+b
}

func newLosses(nodes int) *losses {
	return &losses{alone: make([]int, nodes), beyond: make([]int32, nodes*nodes)}
}

// slot adds one slot to the counts of lost quorums. Its arguments are the slot's nodes
// in ascending order, and how many of them may fail.
func (l *losses) slot(members []int, spare int) {
	more := int32(1)
	switch spare {
	case 0:
		for _, n := range members {
			l.alone[n]++
		}
		more = -1 // do not count a slot twice if both nodes hold it
	case 1:
	default:
		return
	}
	for i, a := range members {
		for _, b := range members[i+1:] {
			l.beyond[a*len(l.alone)+b] += more
		}
	}
}

func (l *losses) sum(c *nodeShares) (two TwoLost) {
	for a := range l.alone {
		for b := a + 1; b < len(l.alone); b++ {
			slots := l.alone[a] + l.alone[b] + int(l.beyond[a*len(l.alone)+b])
			two.Pairs++
			two.Slots += slots
			if slots > 0 {
				two.Touching++
			}
			if slots > two.Worst {
				two.Worst, two.A, two.B = slots, c.nodes[a].Store, c.nodes[b].Store
			}
		}
	}
	return two
}

// Rounds returns how many rounds of changes it takes to bring all slots to their planned replicas.
// Each round changes at most one replica per slot, and the ended epochs are closed before the next
// round.
func Rounds(t *Table, target []Set, quorum int) int {
	most := 0
	for i, want := range target[:min(len(t.slots), len(target))] {
		s := &t.slots[i]
		switch d := s.Replicas.distance(want); {
		case s.Replicas.Len() == 0 && d > 0:
			most = max(most, 1)
		case d > 0:
			most = max(most, d)
		case s.Quorum != quorum:
			most = max(most, 1)
		}
	}
	return most
}
