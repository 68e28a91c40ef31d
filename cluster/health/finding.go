package health

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// FindingKind is what is wrong with the copies of some samples. A higher kind is worse.
type FindingKind int

const (
	// Short samples can be read, but lack a copy that the cluster cannot restore.
	Short FindingKind = iota
	// Accepted samples may be lost, and an operator has accepted that.
	Accepted
	// Repairing samples can be read, and lack a copy that the cluster is going to restore.
	Repairing
	// Unavailable samples cannot be read until silent nodes answer.
	Unavailable
	// Lost samples could not be read even if every member answered.
	Lost
)

// Finding is a fault of the copies of some tenants in one ring.
type Finding struct {
	Kind FindingKind
	// Tenants are the affected tenants in ascending order.
	Tenants []string
	// Period contains the times of the affected samples.
	Period ring.Period
	// Stores are the replicas that are silent or lack samples.
	Stores []ring.Store

	deleted bool // the tenants are deleted, and can still be restored
	ring    *state.Ring
	needed  []ring.Store // the nodes without which the samples cannot be read
	losses  []*clusterpb.AcceptedLoss
	st      *state.State
}

// fault is a part of a source that is worth a finding, if a tenant has samples of its time.
type fault struct {
	kind   FindingKind
	part   coverage.Part
	stores []ring.Store
	needed []ring.Store
	// backfill says that a target is going to add a copy.
	backfill bool
	// noted are the findings that have the fault already, for another tenant.
	noted []*Finding
}

func (c *Coverage) faultOf(p coverage.Part) (f fault, ok bool) {
	f.part = p
	var faulty func(coverage.Replica) bool
	switch p.Verdict {
	case coverage.Complete, coverage.PowerCut:
		short := p.Span != nil && copiesOf(p) < p.Ring.RF()
		f.kind, f.backfill = Repairing, short && c.awaitsBackfill(p)
		faulty = func(r coverage.Replica) bool {
			// After a power cut of all, the replicas share what is left, and no repair can restore more.
			lacks := r.Possible < coverage.Salvaged || r.Possible == coverage.Cut && p.Verdict == coverage.Complete
			if r.Pending {
				return short && state.Eligible(c.st.Holder(r.Store))
			}
			return lacks && (short || c.st.Holder(r.Store) != nil)
		}
	case coverage.Accepted:
		f.kind, faulty = Accepted, func(r coverage.Replica) bool { return r.Possible < coverage.Salvaged && !r.Pending }
	case coverage.Unavailable:
		f.kind, faulty = Unavailable, func(r coverage.Replica) bool { return r.Level == coverage.Silent }
	case coverage.Lost:
		f.kind, faulty = Lost, func(r coverage.Replica) bool { return r.Possible < coverage.Fetched && !r.Pending }
	}
	for _, r := range p.Holders() {
		if faulty(r) {
			f.stores = union(f.stores, r.Store)
		}
	}
	if ok = len(f.stores) > 0 || f.backfill || f.kind == Accepted; ok && f.kind == Repairing {
		for _, r := range p.Holders() {
			f.needed = union(f.needed, slices.DeleteFunc(r.Nodes.Append(nil), func(node ring.Store) bool { return !p.Needs(node) })...)
		}
	}
	return f, ok
}

// copiesOf counts the nodes that have a holder's samples of a part, or would if they answered.
func copiesOf(p coverage.Part) int {
	var nodes []ring.Store
	for _, r := range p.Holders() {
		switch {
		case r.Possible < coverage.Salvaged:
		case r.Nodes.Len() > 0:
			nodes = union(nodes, r.Nodes.At(0))
		default:
			nodes = union(nodes, r.Store)
		}
	}
	return len(nodes)
}

// awaitsBackfill says whether a part lacks a target, or has one that is still to copy it.
func (c *Coverage) awaitsBackfill(p coverage.Part) bool {
	return c.planner.LacksTargets(p.Ring, p.Span) ||
		slices.ContainsFunc(p.Targets, func(t coverage.Replica) bool { return t.Pending && state.Eligible(c.st.Holder(t.Store)) })
}

// addTo appends a fault to a list, unless the list has it for other slots.
func (f fault) addTo(all []fault) []fault {
	for i, old := range all {
		if old.kind == f.kind && old.backfill == f.backfill && old.part.Period == f.part.Period && slices.Equal(old.stores, f.stores) && slices.Equal(old.damaged(), f.damaged()) {
			all[i].needed = union(old.needed, f.needed...)
			if f.part.Tolerance() < old.part.Tolerance() {
				all[i].part = f.part
			}
			return all
		}
	}
	return append(all, f)
}

// lostStore is a store whose loss an operator would have to accept.
type lostStore struct {
	store   ring.Store
	noticed int64
}

func (f fault) damaged() (stores []lostStore) {
	for _, r := range f.part.Holders() {
		if f.kind == Lost && r.Possible == coverage.Damaged && !r.Pending {
			stores = append(stores, lostStore{r.Store, r.Noticed})
		}
	}
	return stores
}

// add notes a fault for a tenant, if it lies in the period of the tenant's samples. class is the
// tenant's name if the fault is the tenant's own, and otherwise "".
func (c *Coverage) add(tenant, class string, within ring.Period, f *fault, unprovable []storePeriod) {
	period, ok := coverage.Intersect(within, f.part.Period)
	if !ok {
		return
	}
	kind, deleted := f.kind, c.st.Tenant(tenant) == nil
	fetches := func(s ring.Store) bool { return c.willRepair(storePeriod{s, period}, unprovable) }
	if backfill := f.backfill && c.st.Supports(state.Backfill); kind == Repairing && !backfill && !slices.ContainsFunc(f.stores, fetches) {
		kind = Short
	}
	i := slices.IndexFunc(c.Findings, func(old *Finding) bool { return old.Kind == kind && old.ring == f.part.Ring && old.deleted == deleted })
	if i < 0 {
		i, c.Findings = len(c.Findings), append(c.Findings, &Finding{Kind: kind, Period: period, deleted: deleted, ring: f.part.Ring, st: c.st})
	}
	to := c.Findings[i]
	if n := len(to.Tenants); n == 0 || to.Tenants[n-1] != tenant {
		to.Tenants = append(to.Tenants, tenant)
	}
	to.Period = ring.Period{Begin: min(to.Period.Begin, period.Begin), End: max(to.Period.End, period.End)}
	if slices.Contains(f.noted, to) {
		return
	}
	if f.noted = append(f.noted, to); !deleted {
		c.limitTolerance(f.part)
	}
	to.Stores, to.needed = union(to.Stores, f.stores...), union(to.needed, f.needed...)
	for _, s := range f.damaged() {
		to.losses = state.AddLoss(to.losses, &clusterpb.AcceptedLoss{
			Ring: f.part.RingID(), Tenant: class, Store: uint32(s.store), Departed: c.st.IsGivenUp(s.store),
			BeginMs: f.part.Period.Begin, EndMs: f.part.Period.End, NoticedMs: s.noticed,
		})
	}
}

// willRepair says whether a store is going to fetch some of its samples of a period.
func (c *Coverage) willRepair(gap storePeriod, unprovable []storePeriod) bool {
	return c.st.Supports(state.Healing) && c.st.Holder(gap.store) != nil && !slices.ContainsFunc(unprovable, func(p storePeriod) bool { return p.store == gap.store && p.Begin <= gap.Begin && gap.End <= p.End })
}

// IsProblem says whether the finding makes the cluster unhealthy. A loss does so even before the cluster
// version can accept it. That blocks no upgrade, because only a repair prevents a drain.
func (f *Finding) IsProblem() bool { return f.Kind >= Repairing }

// String describes the finding in one line.
func (f *Finding) String() string {
	samples, stores := f.samples(), f.storeNames()
	switch f.Kind {
	case Lost:
		if f.deleted {
			return fmt.Sprintf("%s may be lost, and backfills and removals wait for them until the deletion is final: too few copies are left without %s", samples, stores)
		}
		return fmt.Sprintf("%s may be lost, and queries about them get 503: too few copies are left without %s", samples, stores)
	case Unavailable:
		return fmt.Sprintf("queries about %s get 503 until these answer: %s", samples, stores)
	case Repairing:
		return fmt.Sprintf("%s lack a copy until it has been fetched (missing: %s): replace no disk meanwhile", samples, stores)
	case Short:
	case Accepted:
		return fmt.Sprintf("%s may be incomplete, and answers carry a warning: the loss of %s was accepted", samples, stores)
	}
	if !f.st.Supports(state.Backfill) {
		return fmt.Sprintf("%s lack a copy that is not restored before cluster version %d (missing: %s)", samples, state.Backfill, stores)
	}
	return fmt.Sprintf("%s lack a copy that cannot be restored (missing: %s)", samples, stores)
}

// samples names the tenants and the time.
func (f *Finding) samples() string {
	text := "the samples of tenant"
	if f.deleted {
		text = "the samples of deleted tenant"
	}
	if len(f.Tenants) > 1 {
		text += "s"
	}
	text += " " + state.ShortList(f.Tenants)
	if f.Period.Begin > 0 {
		text += " from " + state.TimeText(f.Period.Begin)
	}
	if f.Period.End < coverage.FarTime {
		return text + " until " + state.TimeText(f.Period.End)
	}
	return text + " until now"
}

func (f *Finding) storeNames() string {
	if len(f.Stores) == 0 {
		return "a replica that the ring did not have at that time"
	}
	var names []string
	for _, n := range f.Stores {
		switch s := f.st.Store(n); {
		case s == nil:
			names = append(names, "the stores that the cluster no longer remembers")
		case f.st.Holder(n) != nil:
			names = append(names, s.GetNode())
		case s.GetLost() == 0 && (s.GetInBucket() && !f.st.Supports(state.Backfill) || s.GetBucketIsEnough() || len(s.GetCustodians()) > 0):
			names = append(names, fmt.Sprintf("the former store of %s (%s)", s.GetNode(), f.st.StoreLocation(n)))
		case f.st.Lost(n):
			names = append(names, "the lost data directory of "+s.GetNode())
		default:
			names = append(names, "the data directory of the removed node "+s.GetNode())
		}
	}
	return state.ShortList(slices.Compact(names))
}
