package prom

import (
	"fmt"
	"slices"
	"sync"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// tenantRead is one read of a tenant: which members were asked, and which stores answered.
type tenantRead struct {
	tenant      string
	incarnation uint64
	period      ring.Period
	asked       map[string]bool // nodes

	mu      sync.Mutex
	used    bool // the answer is part of the result
	answers map[ring.Store][]storeAnswer
}

// storeAnswer is a node's answer for a store: its own, or that of a departed node.
type storeAnswer struct {
	*peerpb.StoreAnswer
	by ring.Store // the store of the node that answered
}

// addAnswer records a complete answer. Stores that the state does not know are ignored.
func (i *tenantRead) addAnswer(st *state.State, node string, p *peerpb.Provenance) {
	by := ring.Store(st.Member(node).GetStore())
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, a := range p.GetStores() {
		if s := st.StoreByID(a.GetStore()); s != nil {
			n := ring.Store(s.GetNumber())
			i.answers[n] = append(i.answers[n], storeAnswer{a, by})
		}
	}
}

// markUsed records that the answer is part of the query's result.
func (i *tenantRead) markUsed() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.used = true
}

// copies returns what the answers say about the copies of a store. An answer counts only if it
// comes from the store's own node or from its present custodian.
func (i *tenantRead) copies(st *state.State, s ring.Store, reach ring.Reach) (out []coverage.Copy) {
	for _, a := range i.answers[s] {
		if since, ok := st.Custody(s, a.by); a.by != s && (!ok || a.GetCustody() != since) {
			continue
		}
		out = append(out, coverage.CopyOf(a.by, a.StoreAnswer, reach))
	}
	if st.Holder(s) != nil && !slices.ContainsFunc(out, func(c coverage.Copy) bool { return c.Node == s }) {
		out = append(out, coverage.Copy{Node: s, Silent: true})
	}
	for _, c := range st.Store(s).GetCustodians() {
		// A custodian that has answered without the store has no copy of it yet.
		if node := ring.Store(c); len(i.answers[node]) == 0 {
			out = append(out, coverage.Copy{Node: node, Silent: true})
		}
	}
	return out
}

// hasUnaskedNode reports whether a node has the store and was not asked.
func (i *tenantRead) hasUnaskedNode(st *state.State, s ring.Store) bool {
	return slices.ContainsFunc(nodesOf(st, map[ring.Store]bool{s: true}), func(node string) bool { return !i.asked[node] })
}

// check adds to v what the answer lacks by the state in v, which may be newer than the query's.
func (i *tenantRead) check(v *completeness, now int64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.used {
		return
	}
	st := v.state
	t := st.Tenant(i.tenant)
	if t == nil {
		return // deleted meanwhile: nothing can be missing
	}
	if t.GetIncarnation() != i.incarnation {
		v.outdated = true
		return
	}
	reach, known := st.Reach(), map[ring.Store][]coverage.Copy{}
	view := coverage.View{State: st, Now: now, Tenant: i.tenant, Copies: func(s ring.Store) []coverage.Copy {
		if known[s] == nil {
			known[s] = i.copies(st, s, reach)
		}
		return known[s]
	}}
	for _, source := range coverage.Sources(st, t, i.period, now) {
		i.addFaults(v, source, view.Faults(source))
		if v.disputed {
			v.lostVotes = max(v.lostVotes, lostVotes(view.Judge(source)))
		}
	}
}

// addFaults adds the parts of a source that are not complete to v.
func (i *tenantRead) addFaults(v *completeness, source coverage.Source, parts []coverage.Part) {
	st := v.state
	var absent []ring.Store
	for _, p := range parts {
		for _, r := range p.Holders() {
			v.outdated = v.outdated || v.newer && r.Level != coverage.Whole && i.hasUnaskedNode(st, r.Store)
		}
		if p.Verdict < coverage.Unavailable {
			i.addWarnings(v, p)
			continue
		}
		v.lost = v.lost || p.Verdict == coverage.Lost
		for _, r := range p.Holders() {
			if r.Level == coverage.Damaged && r.Nodes.Len() > 0 && !r.Pending {
				v.damaged[r.Store] = true
			}
		}
		missing := p.Stores(coverage.Damaged, coverage.Waived, coverage.Silent)
		if absent = append(absent, missing...); source.Kind == coverage.Epochs {
			v.missing = append(v.missing, missingPart{ring: source.Ring.Spec.GetName(), Missing: ring.Missing{
				Slots: p.Span.Slots, Period: p.Period, Need: p.Need, Have: len(p.Stores(coverage.Whole)), Silent: missing,
			}})
		}
	}
	if len(absent) == 0 || source.Kind == coverage.Epochs {
		return
	}
	var note string
	switch until := timeText(source.Period.End + 1); {
	case source.Kind == coverage.Recovery:
		slices.Sort(absent)
		note = fmt.Sprintf("which nodes held which slots from %s to %s was lost when the cluster was recovered, so every member must answer: missing %s",
			timeText(source.Period.Begin), timeText(source.Period.End), storeNames(st, slices.Compact(absent)))
	case source.Ring == nil:
		note = fmt.Sprintf("the rings of tenant %q before %s are no longer known", i.tenant, until)
	default:
		note = fmt.Sprintf("the nodes of ring %q before %s are no longer known", source.Ring.Spec.GetName(), until)
	}
	v.missing = append(v.missing, missingPart{note: note})
}

// addWarnings adds the power cuts and the accepted loss that may have taken samples of a part.
func (i *tenantRead) addWarnings(v *completeness, p coverage.Part) {
	if p.Verdict == coverage.Accepted {
		v.accepted.add(p)
	}
	for _, t := range p.Targets {
		if t.Level == coverage.Fetched && !slices.ContainsFunc(p.Replicas, func(r coverage.Replica) bool { return r.Level == coverage.Cut || r.Level == coverage.Fetched }) {
			v.powerCuts[powerCut{t.Store, p.Period.Begin, p.Period.End}] = true // the replicas that know the exact time have left
		}
	}
	for _, s := range p.Stores(coverage.Cut, coverage.Fetched) {
		for _, a := range i.answers[s] {
			for _, g := range a.GetGaps() {
				if gap := coverage.GapOf(g, v.state.Reach()); gap.Level != coverage.Damaged && gap.Touches(p.Period) {
					v.powerCuts[powerCut{s, g.GetMinTime(), g.GetMaxTime()}] = true
				}
			}
		}
	}
}

// nodesOf are the members that have these stores, and the custodians of departed nodes'
// stores.
func nodesOf(st *state.State, stores map[ring.Store]bool) []string {
	keeping := map[uint32]bool{}
	for s := range stores {
		for _, c := range st.Store(s).GetCustodians() {
			keeping[c] = true
		}
	}
	var out []string
	for _, m := range st.Members() {
		if stores[ring.Store(m.GetStore())] || keeping[m.GetStore()] {
			out = append(out, m.GetName())
		}
	}
	return out
}
