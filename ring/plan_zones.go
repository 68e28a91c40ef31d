package ring

// balanceZones swaps replicas between slots while a slot has more or fewer replicas in a zone than
// an even spread allows. It terminates because every swap reduces the number of same-zone replica
// pairs.
func (p *plan) balanceZones() {
	if p.zones < 2 {
		return
	}
	m := zoneBalancer{plan: p, index: map[string]int32{}, kind: make([]int32, p.slots)}
	for s := range p.rows {
		m.addToKind(s)
	}
	for again := true; again; {
		again = false
		for s := range p.rows {
			for p.hasUnevenZones(s) && m.exchange(s) {
				again = true
			}
		}
	}
}

func (p *plan) hasUnevenZones(s int) bool {
	for z := range p.zones {
		if n := p.inZone(s, z); n > int(p.most[z]) || n < int(p.least[z]) {
			return true
		}
	}
	return false
}

// zoneBalancer groups slots by their number of replicas in each zone, and calls such a group a
// kind. Swapping a replica with any slot of one kind improves the spread over zones equally.
type zoneBalancer struct {
	*plan
	index map[string]int32 // maps a slot's replica counts per zone to the index of the group of slots with those counts
	count [][]uint8        // replica counts per zone, for each group of slots
	of    [][]int32        // slots in each group; may contain slots that have since changed groups
	kind  []int32          // index of each slot's group
}

// addToKind adds slot s to the group of slots that have the same number of replicas in each zone.
func (m *zoneBalancer) addToKind(s int) {
	count := m.plan.count[s*m.zones : (s+1)*m.zones]
	k, known := m.index[string(count)]
	if !known {
		k = int32(len(m.count))
		m.index[string(count)] = k
		m.count, m.of = append(m.count, append([]uint8(nil), count...)), append(m.of, nil)
	}
	m.kind[s] = k
	m.of[k] = append(m.of[k], int32(s))
}

// swap is an exchange of two replicas between two slots.
type swap struct {
	at, other, otherAt int
	cost               int // number of additional replica moves that the swap causes
}

// exchange swaps one replica of slot s with a replica of another slot if that reduces the number of
// same-zone replica pairs. It reports whether it made a swap.
func (m *zoneBalancer) exchange(s int) bool {
	mine := m.count[m.kind[s]]
	for k, theirs := range m.count {
		for out := range m.zones {
			for in := range m.zones {
				if in == out || mine[out] == 0 || theirs[in] == 0 || int(mine[in])+int(theirs[out])+2 >= int(mine[out])+int(theirs[in]) {
					continue
				}
				w, found := m.cheapest(s, int32(k), out, in)
				if !found {
					continue
				}
				a, b := m.rows[s][w.at], m.rows[w.other][w.otherAt]
				m.put(s, w.at, b)
				m.put(w.other, w.otherAt, a)
				m.addToKind(s)
				m.addToKind(w.other)
				return true
			}
		}
	}
	return false
}

// maxSwapCandidates limits how many slots are examined once a valid swap has been found. That
// covers all slots in rings of typical size, and in larger rings a cheap swap is found early.
const maxSwapCandidates = 1024

// cheapest finds the replica swap between slot s and a slot of the given group that
// moves the fewest replicas. Slot s gives up a replica in the first given zone and receives one in
// the second.
func (m *zoneBalancer) cheapest(s int, kind int32, out, in int) (best swap, found bool) {
	of, looked := m.of[kind], 0
	for i := 0; i < len(of) && (!found || looked <= maxSwapCandidates && best.cost > 0); {
		other := int(of[i])
		if m.kind[other] != kind {
			of[i] = of[len(of)-1]
			of = of[:len(of)-1]
			continue
		}
		i++
		if other != s {
			looked++
			best, found = m.partner(s, other, out, in, best, found)
		}
	}
	m.of[kind] = of
	return best, found
}

// partner returns the cheapest replica swap between two slots if it beats the best swap
// so far, and that best swap otherwise.
func (m *zoneBalancer) partner(s, other, out, in int, best swap, found bool) (swap, bool) {
	for at, a := range m.rows[s] {
		if a == none || m.zone[a] != out || m.position(other, a) >= 0 {
			continue
		}
		for otherAt, b := range m.rows[other] {
			if b == none || m.zone[b] != in || m.position(s, b) >= 0 {
				continue
			}
			if cost := m.extraMoves(s, a, b) + m.extraMoves(other, b, a); !found || cost < best.cost {
				best, found = swap{at, other, otherAt, cost}, true
			}
		}
	}
	return best, found
}
