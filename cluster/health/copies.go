package health

import (
	"math"
	"math/bits"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Copy is a node that has the samples of a store: the store's own node, or a custodian.
type Copy struct {
	// Node is the number of the node's own store.
	Node ring.Store
	// Custody is the revision at which the node was named custodian; 0 for the store's own
	// node.
	Custody uint64
	// LacksBefore says that samples written before that time are missing, Unix
	// milliseconds; 0: none is.
	LacksBefore int64
	// Lossy says that other samples may be missing.
	Lossy bool
}

// Copies says which nodes have the samples of each store, and so what the failure of a node
// does to the slots' history.
type Copies struct {
	st    *state.State
	reach ring.Reach
	of    map[ring.Store][]Copy
	kept  reportedStores
	gaps  map[holder][]reportedGap
}

// CopiesOf returns where all copies are once the removals and transfers in progress have ended.
func CopiesOf(s *state.State, healths []*clusterpb.Health) *Copies {
	kept := keptStores(healths)
	return newCopies(s, kept, func(st *clusterpb.Store) []Copy {
		n := state.StoreOf(st.GetNumber())
		m := s.Holder(n)
		if m != nil && (m.GetState() != clusterpb.MemberState_REMOVING || len(st.GetCustodians()) == 0) {
			return []Copy{{Node: n}}
		}
		var out []Copy
		for i, c := range st.GetCustodians() {
			k := kept.of(s, st, i)
			if k == nil && st.GetLost() != 0 {
				continue // whether the other replicas still have its samples is not known yet
			}
			out = append(out, Copy{state.StoreOf(c), st.GetCustody()[i], k.GetLacksBeforeMs(), k.GetLossy()})
		}
		return out
	})
}

// answeringCopies returns the copies that can be read now, while some members are absent.
func answeringCopies(s *state.State, healths []*clusterpb.Health, absent state.Absence) *Copies {
	kept := keptStores(healths)
	absent = absent.OrElse(replaying(healths))
	c := newCopies(s, kept, func(st *clusterpb.Store) (out []Copy) {
		n := state.StoreOf(st.GetNumber())
		if m := s.Holder(n); m != nil && absent(m) == "" {
			out = append(out, Copy{Node: n})
		}
		for i, c := range st.GetCustodians() {
			m, k := s.Holder(state.StoreOf(c)), kept.of(s, st, i)
			if m != nil && absent(m) == "" && (k != nil || !kept.reports[m.GetName()]) && !k.GetLossy() {
				out = append(out, Copy{state.StoreOf(c), st.GetCustody()[i], k.GetLacksBeforeMs(), false})
			}
		}
		return out
	})
	c.gaps = c.reportedGaps(healths)
	return c
}

func newCopies(s *state.State, kept reportedStores, of func(*clusterpb.Store) []Copy) *Copies {
	c := &Copies{st: s, reach: s.Reach(), of: make(map[ring.Store][]Copy, len(s.Stores())), kept: kept}
	for _, st := range s.Stores() {
		if list := of(st); len(list) > 0 {
			c.of[state.StoreOf(st.GetNumber())] = list
		}
	}
	return c
}

// Answering returns the custodians of a store that have said that they answer for it.
func Answering(s *state.State, of ring.Store, healths []*clusterpb.Health) []Copy {
	var out []Copy
	kept, st := keptStores(healths), s.Store(of)
	for i, c := range st.GetCustodians() {
		if k := kept.of(s, st, i); k != nil {
			out = append(out, Copy{state.StoreOf(c), k.GetCustody(), k.GetLacksBeforeMs(), k.GetLossy()})
		}
	}
	return out
}

// reportedStores is what the members say that they keep for departed nodes.
type reportedStores struct {
	by      map[string][]*clusterpb.KeptStore
	reports map[string]bool // members whose release says it
}

func keptStores(healths []*clusterpb.Health) reportedStores {
	out := reportedStores{by: map[string][]*clusterpb.KeptStore{}, reports: map[string]bool{}}
	for _, h := range healths {
		r := h.GetReport()
		out.by[r.GetNode()] = r.GetKeptStores()
		out.reports[r.GetNode()] = r.GetClusterVersionMax() >= uint32(state.SpareCopies)
	}
	return out
}

// of is what the i-th custodian says of the store; nil if it does not answer for it.
func (k reportedStores) of(s *state.State, st *clusterpb.Store, i int) *clusterpb.KeptStore {
	m := s.Holder(state.StoreOf(st.GetCustodians()[i]))
	for _, one := range k.by[m.GetName()] {
		if one.GetStore() == st.GetNumber() && one.GetCustody() == st.GetCustody()[i] {
			return one
		}
	}
	return nil
}

// nodes are the nodes that have all samples which a store received in a span.
func (c *Copies) nodes(of ring.Store, sp ring.Span) (nodes ring.Set) {
	for _, one := range c.of[of] {
		if c.has(one.LacksBefore, sp) {
			nodes = nodes.With(one.Node)
		}
	}
	return nodes
}

// has says whether a copy that lacks what was written before a time has all samples of a span.
func (c *Copies) has(lacksBefore int64, sp ring.Span) bool {
	return lacksBefore == 0 || c.reach(ring.Period{End: lacksBefore}).End < c.reach(sp.Written).Begin
}

// replicas are the nodes of each replica of a span; none of a store that lacks samples, since copies
// of it lack them, too.
func (c *Copies) replicas(sp ring.Span, lossy ring.Set) []ring.Set {
	out := make([]ring.Set, sp.Replicas.Len())
	for i := range out {
		if n := sp.Replicas.At(i); !lossy.Has(n) {
			out[i] = c.nodes(n, sp)
		}
	}
	return out
}

// noLimit is the tolerance of spans in which no write was acknowledged.
const noLimit = math.MaxInt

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
		return noLimit
	case apart:
		return have - need
	}
	least := noLimit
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

// holder is a store, and a ring whose samples it has.
type holder struct {
	store ring.Store
	ring  uint64
}

// reportedGap is a time of samples that a store lacks until it has fetched them.
type reportedGap struct {
	ring.Period
	powerCut bool
}

func (c *Copies) reportedGaps(healths []*clusterpb.Health) map[holder][]reportedGap {
	out := map[holder][]reportedGap{}
	for _, h := range healths {
		r := h.GetReport()
		for _, g := range r.GetGaps() {
			of := holder{state.StoreOf(c.st.Member(r.GetNode()).GetStore()), g.GetRing()}
			out[of] = append(out[of], reportedGap{c.reach(ring.Period{Begin: g.GetBeginMs(), End: g.GetEndMs()}), g.GetPowerCut()})
		}
	}
	return out
}

// loss is which stores lack samples of a moment, and which of them not by a power cut alone.
type loss struct{ all, damaged ring.Set }

// losses returns what the stores of a ring's span lack: nothing, and then at each moment at which that
// changes.
func (c *Copies) losses(r *state.Ring, sp ring.Span) []loss {
	out, all := []loss{{}}, c.reach(sp.Written)
	for i := range sp.Replicas.Len() {
		for _, g := range c.gaps[holder{sp.Replicas.At(i), r.Spec.GetId()}] {
			for _, at := range []int64{max(g.Begin, all.Begin), g.End + 1} {
				if all.Begin <= at && at <= all.End {
					out = append(out, c.lossAt(r, sp.Replicas, at))
				}
			}
		}
	}
	return out
}

func (c *Copies) lossAt(r *state.Ring, stores ring.Set, at int64) (l loss) {
	for i := range stores.Len() {
		for _, g := range c.gaps[holder{stores.At(i), r.Spec.GetId()}] {
			if g.Begin <= at && at <= g.End {
				l.all = l.all.With(stores.At(i))
				if !g.powerCut {
					l.damaged = l.damaged.With(stores.At(i))
				}
			}
		}
	}
	return l
}
