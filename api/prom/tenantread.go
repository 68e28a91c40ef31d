package prom

import (
	"fmt"
	"slices"
	"sync"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// tenantRead tracks one read of a tenant: which members were contacted, and which stores responded.
type tenantRead struct {
	tenant      string
	incarnation uint64
	period      ring.Period
	asked       map[string]bool // members that were contacted, by node name
	// droppedBefore is the tenant's Drops.BeforeMs when the read started.
	droppedBefore int64
	// deletions is the revision of the tenant's deletions when the read started.
	deletions uint64

	mu        sync.Mutex
	used      bool // whether the read contributed to the query result
	noBlocks  bool // whether the result cannot come from blocks, as for exemplars
	responses int  // number of members that have responded
	answers   map[ring.Store][]storeAnswer
	bucket    *bucketRead // nil if the query does not read the bucket
}

// storeAnswer is the status that a node reported for one store, either its own or a departed
// node's.
type storeAnswer struct {
	*peerpb.StoreAnswer
	by ring.Store // the responding node's own store
}

// addResponse records a complete response from a node. Stores that are not in the control state are
// ignored.
func (i *tenantRead) addResponse(st *state.State, node string, p *peerpb.Provenance) {
	by := ring.Store(st.Member(node).GetStore())
	i.mu.Lock()
	defer i.mu.Unlock()
	i.responses++
	for _, a := range p.GetStores() {
		if s := st.StoreByID(a.GetStore()); s != nil {
			n := ring.Store(s.GetNumber())
			i.answers[n] = append(i.answers[n], storeAnswer{a, by})
		}
	}
}

// markUsed records that the read contributed to the query result.
func (i *tenantRead) markUsed() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.used = true
}

// markNoBlocks records that the result of the read is not affected by dropped blocks.
func (i *tenantRead) markNoBlocks() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.noBlocks = true
}

// copies describes how complete each copy of store s is, based on the responses. A response
// counts only if it came from the store's own node, or from a node that is currently assigned to keep
// a copy of the store.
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
		// A node that is assigned to keep a copy of the store counts as unresponsive only if it sent no
		// response. If it responded without mentioning the store, it has no copy yet.
		if node := ring.Store(c); len(i.answers[node]) == 0 {
			out = append(out, coverage.Copy{Node: node, Silent: true})
		}
	}
	return append(out, i.bucketCopy(st, s)...)
}

// hasUnaskedNode reports whether a node that holds store s was not contacted for this read.
func (i *tenantRead) hasUnaskedNode(st *state.State, s ring.Store) bool {
	return slices.ContainsFunc(nodesOf(st, map[ring.Store]bool{s: true}), func(node string) bool { return !i.asked[node] })
}

// check records in v the slots and time ranges that this read did not cover completely. It uses the
// control state in v, which may be newer than the query's snapshot.
func (i *tenantRead) check(v *completeness, now int64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !i.used {
		return
	}
	st := v.state
	t := st.Tenant(i.tenant)
	if t == nil {
		return // the tenant was deleted during the query, so nothing can be missing
	}
	if t.GetIncarnation() != i.incarnation {
		v.outdated = true
		return
	}
	if state.RevisionWithoutSteps(t.GetDeletions()) > i.deletions {
		v.outdated, v.missing = true, append(v.missing, missingPart{note: fmt.Sprintf("series of tenant %q were deleted or undeleted during the query: try again", i.tenant)})
	}
	reach, known := st.ReachOf(t), map[ring.Store][]coverage.Copy{}
	view := coverage.View{State: st, Now: now, Tenant: i.tenant, Copies: func(s ring.Store) []coverage.Copy {
		if known[s] == nil {
			known[s] = i.copies(st, s, reach)
		}
		return known[s]
	}}
	i.checkBucket(v, view, t)
	i.checkDrops(v, t, now)
	for _, source := range coverage.Sources(st, t, i.period, now) {
		i.addFaults(v, source, view.Faults(source))
		if v.disputed {
			v.lostVotes = max(v.lostVotes, coverage.LostVotes(view.Judge(source)))
		}
	}
}

// checkDrops records in v whether the result may lack samples that a node has dropped for disk space.
// A node deletes blocks only after it has applied the drop, and v.state is at least as new as the
// state of every member that responded.
func (i *tenantRead) checkDrops(v *completeness, t *clusterpb.Tenant, now int64) {
	drops := t.GetDrops()
	if drops == nil || i.noBlocks || i.period.Begin >= drops.GetBeforeMs() {
		return
	}
	retained := i.period // samples past the retention may be missing from a complete result
	if retention := v.state.TenantConfig(t).Retention; retention > 0 {
		retained.Begin = max(retained.Begin, now-retention)
	}
	retains := func(before int64) bool {
		return before > 0 && retained.Begin < before && retained.Begin <= retained.End
	}
	switch b := i.bucket; {
	case retains(drops.GetDiscardedBeforeMs()), b != nil && max(i.period.Begin, 0) < drops.GetDiscardedBeforeMs():
		v.dropped.add(discarded, i.tenant, drops.GetDiscardedBeforeMs())
	case b == nil && !retains(drops.GetBeforeMs()):
	case b == nil || b.border <= min(i.period.End, drops.GetBeforeMs()-1):
		v.dropped.add(notRead, i.tenant, drops.GetBeforeMs())
		v.outdated = v.outdated || drops.GetBeforeMs() != i.droppedBefore // a rerun may read the dropped times from the bucket
	case now < drops.GetEarlyMs()+gatewaySyncMs:
		v.dropped.add(notLoaded, i.tenant, drops.GetBeforeMs())
	}
}

// addFaults records in v why the given slots and time ranges could not be read completely, as
// errors or as warnings.
func (i *tenantRead) addFaults(v *completeness, source coverage.Source, parts []coverage.Part) {
	st := v.state
	var absent []ring.Store
	for _, p := range parts {
		for _, r := range p.Holders() {
			v.outdated = v.outdated || v.stateChanged && r.Level != coverage.Whole && i.hasUnaskedNode(st, r.Store)
		}
		if p.Verdict < coverage.Unavailable {
			i.addWarnings(v, p)
			continue
		}
		v.lost = v.lost || p.Verdict == coverage.Lost
		v.unavailable = v.unavailable || p.Verdict == coverage.Unavailable
		for _, r := range p.Holders() {
			if r.Level == coverage.Damaged && r.Nodes.Len() > 0 && !r.Pending {
				v.damaged[r.Store] = true
			}
		}
		missing := p.Stores(coverage.Damaged, coverage.Waived, coverage.Silent)
		absent = append(absent, missing...)
		if source.Kind == coverage.Epochs {
			v.missing = append(v.missing, missingPart{ring: source.Ring.Spec.GetName(), Missing: ring.Missing{
				Slots: source.Table().Shards().InRing(p.Span.Slots), Period: p.Period, Need: p.Need, Have: len(p.Stores(coverage.Whole)), Silent: missing,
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
		note = fmt.Sprintf("the slot assignments from %s to %s were lost when the cluster was recovered, so every member must respond: missing %s",
			timeText(source.Period.Begin), timeText(source.Period.End), storeNames(st, slices.Compact(absent)))
	case source.Kind == coverage.Unreported:
		slices.Sort(absent)
		note = fmt.Sprintf("the cluster was recovered, and too few of its nodes have rejoined to know where the samples from %s to %s are: missing %s",
			timeText(source.Period.Begin), timeText(source.Period.End), storeNames(st, slices.Compact(absent)))
	case source.Kind == coverage.Unrecovered:
		note = fmt.Sprintf("an earlier tenant %q, with samples before %s, was lost when the cluster was recovered", i.tenant, until)
	case source.Ring == nil:
		note = fmt.Sprintf("the rings of tenant %q before %s are no longer known", i.tenant, until)
	default:
		note = fmt.Sprintf("the nodes of ring %q before %s are no longer known", source.Ring.Spec.GetName(), until)
	}
	v.missing = append(v.missing, missingPart{note: note})
}

// addWarnings records in v the power failures, and the data losses accepted by an operator, that
// may have affected the slots and time range in p.
func (i *tenantRead) addWarnings(v *completeness, p coverage.Part) {
	if p.Verdict == coverage.Accepted {
		v.accepted.add(p)
	}
	for _, t := range p.Targets {
		if t.Level == coverage.Fetched && !slices.ContainsFunc(p.Replicas, func(r coverage.Replica) bool { return r.Level == coverage.Cut || r.Level == coverage.Fetched }) {
			v.powerCuts[powerCut{t.Store, p.Period.Begin, p.Period.End}] = true // warn about the entire time range, because the replicas that knew the exact time of the power failure have left
		}
	}
	tenant := v.state.Tenant(i.tenant)
	for _, s := range p.Stores(coverage.Cut, coverage.Fetched) {
		for _, a := range i.answers[s] {
			for _, g := range a.GetGaps() {
				gap := coverage.GapOf(g, v.state.ReachOf(tenant))
				survived := p.Verdict == coverage.Accepted && state.SurvivesPowerCut(v.state, tenant, gap.WrittenFrom)
				if gap.Level != coverage.Damaged && gap.Touches(p.Period) && !survived {
					v.powerCuts[powerCut{s, g.GetMinTime(), g.GetMaxTime()}] = true
				}
			}
		}
	}
}

// nodesOf returns the names of the members that hold the given stores, including members that keep
// a copy of a departed node's store.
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
