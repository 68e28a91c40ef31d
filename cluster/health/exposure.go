package health

import (
	"math"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// weakness is the slots and the time about which complete answers tolerate the fewest failures.
type weakness struct {
	// tolerance is how many nodes may fail, whichever they are. It is negative if a node that is
	// away is needed already.
	tolerance int
	ring      *state.Ring
	span      ring.Span
	need      int        // how many replicas complete answers need
	replicas  []ring.Set // the nodes of each replica
	lossy     ring.Set   // those that lack samples
	// lost says that even all nodes together answer incompletely.
	lost bool
}

// weakest finds the weakness; of equal ones it is the newest. What no node that returns makes complete
// does not count.
func (c *Copies) weakest() weakness {
	w := weakness{tolerance: len(c.st.Members())}
	for _, r := range c.st.AllRings() {
		for sp := range r.Table.Spans() {
			for _, l := range c.losses(r, sp) {
				need, without := ring.ReadQuorum(sp.Replicas.Len(), sp.Quorum), l.all
				few := sp.Replicas.Len()-l.all.Len() < need
				if few { // what power cuts took from some may be on any other one
					need, without = sp.Replicas.Len(), ring.Set{}
				}
				if c.isGone(sp, need) {
					continue
				}
				replicas := c.replicas(sp, without)
				if n := readTolerance(replicas, need); n < w.tolerance || n == w.tolerance && sp.Written.End > w.span.Written.End {
					w = weakness{n, r, sp, need, replicas, l.all, few && l.damaged.Len() > 0}
				}
			}
		}
	}
	return w
}

// needed are the nodes without which answers are incomplete.
func (w weakness) needed(s *state.State) (names []string) {
	for _, m := range s.Members() {
		without := slices.Clone(w.replicas)
		for i := range without {
			without[i] = without[i].Without(state.StoreOf(m.GetStore()))
		}
		if readTolerance(without, w.need) < 0 {
			names = append(names, m.GetName())
		}
	}
	return names
}

// lacking names the nodes that lack samples.
func (w weakness) lacking(s *state.State) string {
	var names []string
	for i := range w.lossy.Len() {
		names = append(names, s.Holder(w.lossy.At(i)).GetName())
	}
	return state.ShortList(names)
}

// samples says which samples it concerns, after "answers about".
func (w weakness) samples() string {
	if w.span.Current {
		return "recent samples of ring " + w.ring.Spec.GetName()
	}
	return "samples until " + state.TimeText(w.span.Written.End)
}

// ReadLimit says why no node may fail although writes and changes would go on: which answers
// would be incomplete. It is empty if that is not the reason.
func ReadLimit(s *state.State, healths []*clusterpb.Health) string {
	absent := absentOrDrainingFor(healths, ContactTimeout(healths...))
	voters, live := countVoters(healths, s, absent)
	if live <= voters/2+1 || slotTolerance(s, absent.OrElse(RefusingSamples(healths))) <= 0 {
		return ""
	}
	switch w := answeringCopies(s, healths, absent).weakest(); {
	case w.tolerance > 0:
		return ""
	case w.tolerance < 0 || w.lost:
		return "answers about " + w.samples() + " are incomplete already"
	default:
		text := "answers about " + w.samples() + " need " + state.ShortList(w.needed(s))
		switch w.lossy.Len() {
		case 0:
		case 1:
			text += " until " + w.lacking(s) + " has fetched what it lacks"
		default:
			text += " until " + w.lacking(s) + " have fetched what they lack"
		}
		return text
	}
}

// incompleteReads says which answers are incomplete while some members are absent; "" if none is.
func incompleteReads(s *state.State, healths []*clusterpb.Health, absent state.Absence) string {
	if w := answeringCopies(s, healths, absent).weakest(); w.tolerance < 0 {
		return "answers about " + w.samples() + " are incomplete"
	}
	return ""
}

// IncompleteHistory says which answers are incomplete because members are silent that held slots
// before; "" if none is, or if the present holders of some slots do not suffice either, which
// AvailabilityOf counts.
func IncompleteHistory(s *state.State, healths []*clusterpb.Health) string {
	absent := NotHeardFor(healths, ContactTimeout(healths...))
	w := answeringCopies(s, healths, absent).weakest()
	if w.tolerance >= 0 || w.span.Current && countSlots(s, w.ring, absent).Unreadable > 0 {
		return ""
	}
	return "answers about " + w.samples() + " are incomplete for some slots"
}

// isGone says whether so many stores of a span are lost, or in the bucket alone, that no return of a node
// makes the answers complete.
func (c *Copies) isGone(sp ring.Span, need int) bool {
	left := 0
	for i := range sp.Replicas.Len() {
		if n := sp.Replicas.At(i); c.st.Holder(n) != nil || c.isKept(c.st.Store(n), sp) {
			left++
		}
	}
	return left < need
}

// isKept says whether a custodian has what a departed store received in a span, as far as it is
// known. Of a lost store it has what it got from the other replicas.
func (c *Copies) isKept(st *clusterpb.Store, sp ring.Span) bool {
	if st.GetLost() == 0 {
		return len(st.GetCustodians()) > 0
	}
	for i, n := range st.GetCustodians() {
		k := c.kept.of(c.st, st, i)
		if k == nil && !c.kept.reports[c.st.Holder(state.StoreOf(n)).GetName()] || k != nil && c.has(k.GetLacksBeforeMs(), sp) {
			return true
		}
	}
	return false
}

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
			replicas := c.replicas(sp, ring.Set{})
			for i := range replicas {
				if sp.Replicas.At(i) != of {
					continue
				}
				replicas[i] = with.nodes(of, sp)
				if readTolerance(replicas, need) != 0 {
					break
				}
				replicas[i] = replicas[i].With(another)
				if readTolerance(replicas, need) > 0 {
					from, exposed = min(from, c.reach(sp.Written).Begin-c.reach(ring.Period{}).End-1), true
				}
			}
		}
	}
	return from, exposed
}
