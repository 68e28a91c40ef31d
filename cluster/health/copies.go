package health

import (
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

// Copies says which nodes have the samples of each store. It serves the choice of custodians.
type Copies struct {
	st    *state.State
	reach ring.Reach
	of    map[ring.Store][]Copy
}

// CopiesOf returns where all copies are once the removals and transfers in progress have ended.
func CopiesOf(s *state.State, healths []*clusterpb.Health) *Copies {
	kept := keptStores(healths)
	return newCopies(s, func(st *clusterpb.Store) []Copy {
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

func newCopies(s *state.State, of func(*clusterpb.Store) []Copy) *Copies {
	c := &Copies{st: s, reach: s.Reach(), of: make(map[ring.Store][]Copy, len(s.Stores()))}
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
type reportedStores map[string][]*clusterpb.KeptStore

func keptStores(healths []*clusterpb.Health) reportedStores {
	out := reportedStores{}
	for _, h := range healths {
		r := h.GetReport()
		out[r.GetNode()] = r.GetKeptStores()
	}
	return out
}

// of is what the i-th custodian says of the store; nil if it does not answer for it.
func (k reportedStores) of(s *state.State, st *clusterpb.Store, i int) *clusterpb.KeptStore {
	m := s.Holder(state.StoreOf(st.GetCustodians()[i]))
	for _, one := range k[m.GetName()] {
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

// replicas are the nodes of each replica of a span.
func (c *Copies) replicas(sp ring.Span) []ring.Set {
	out := make([]ring.Set, sp.Replicas.Len())
	for i := range out {
		out[i] = c.nodes(sp.Replicas.At(i), sp)
	}
	return out
}
