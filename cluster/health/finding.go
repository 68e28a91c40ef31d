package health

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// FindingKind classifies a replication problem. Higher values are more severe.
type FindingKind int

const (
	// Short means that samples are readable but under-replicated, and the cluster cannot restore
	// the missing replica.
	Short FindingKind = iota
	// Accepted means that samples may be lost and an operator has accepted the loss.
	Accepted
	// Repairing means that samples are readable but under-replicated, and the cluster will restore
	// the missing replica.
	Repairing
	// Unavailable means that samples cannot be read until unresponsive nodes return.
	Unavailable
	// Lost means that samples could not be read completely even if every member responded.
	Lost
)

// Finding is a replication problem that affects one or more tenants of a ring.
type Finding struct {
	Kind FindingKind
	// Tenants lists the affected tenants in ascending order.
	Tenants []string
	// Period is the time range of the affected samples.
	Period ring.Period
	// Stores lists the replicas that are unresponsive or are missing samples.
	Stores []ring.Store

	deleted bool // whether the tenants are deleted but can still be restored
	ring    *state.Ring
	needed  []ring.Store // nodes without which the samples cannot be read
	losses  []*clusterpb.AcceptedLoss
	st      *state.State
}

// A fault is a replication problem of some slots in a time range. It is reported as a Finding if a
// tenant has samples in that range.
type fault struct {
	kind   FindingKind
	part   coverage.Part
	stores []ring.Store
	needed []ring.Store
	// copying is true if the missing replica will be restored by copying to another
	// store.
	copying bool
	// addedTo lists the findings to which this problem was already added for another tenant.
	addedTo []*Finding
}

func (c *Coverage) faultOf(p coverage.Part) (f fault, ok bool) {
	f.part = p
	var faulty func(coverage.Replica) bool
	switch p.Verdict {
	case coverage.Complete, coverage.PowerCut:
		short := p.Span != nil && copiesOf(p) < p.Ring.RF()
		f.kind, f.copying = Repairing, short && c.awaitsCopying(p)
		faulty = func(r coverage.Replica) bool {
			// If all replicas lost power, they already have the same surviving samples and no
			// repair can restore more.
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
	if ok = len(f.stores) > 0 || f.copying || f.kind == Accepted; ok && f.kind == Repairing {
		for _, r := range p.Holders() {
			f.needed = union(f.needed, slices.DeleteFunc(r.Nodes.Append(nil), func(node ring.Store) bool { return !p.Needs(node) })...)
		}
	}
	return f, ok
}

// copiesOf counts the nodes, responsive or not, that have a replica or a target's copy of the
// samples in the given slots and time range.
func copiesOf(p coverage.Part) int {
	if len(p.Span.Others) > 0 { // a recovery lost the record of the replicas
		p.Replicas = nil
	}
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

// awaitsCopying reports whether the given slots and time range still need a store to copy them
// to, or have one that has not finished copying.
func (c *Coverage) awaitsCopying(p coverage.Part) bool {
	return c.planner.LacksTargets(p.Ring, p.Span) ||
		slices.ContainsFunc(p.Targets, func(t coverage.Replica) bool { return t.Pending && state.Eligible(c.st.Holder(t.Store)) })
}

// addTo appends a replication problem to a list, or merges it into an entry that differs only in
// its slots.
func (f fault) addTo(all []fault) []fault {
	for i, old := range all {
		if old.kind == f.kind && old.copying == f.copying && old.part.Period == f.part.Period && slices.Equal(old.stores, f.stores) && slices.Equal(old.damaged(), f.damaged()) {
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

// add records a replication problem for a tenant if it overlaps the given time range of
// the tenant's samples. The class argument is the tenant's ID if the problem is specific to the
// tenant, and "" otherwise.
func (c *Coverage) add(tenant, class string, within ring.Period, f *fault, unprovable []storePeriod) {
	period, ok := coverage.Intersect(within, f.part.Period)
	if !ok {
		return
	}
	kind, deleted := f.kind, c.st.Tenant(tenant) == nil
	fetches := func(s ring.Store) bool { return c.willRepair(storePeriod{s, period}, unprovable) }
	if kind == Repairing && !f.copying && !slices.ContainsFunc(f.stores, fetches) {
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
	if slices.Contains(f.addedTo, to) {
		return
	}
	f.addedTo = append(f.addedTo, to)
	if !deleted {
		c.limitTolerance(f.part)
	}
	to.Stores, to.needed = union(to.Stores, f.stores...), union(to.needed, f.needed...)
	for _, s := range f.damaged() {
		to.losses = state.AddLoss(to.losses, c.lossOf(f.part, class, s))
	}
}

// lossOf returns the record that accepts a store's loss. A store that has not returned after a recovery may have held
// any tenant, so its record also covers tenants that are created later, whatever their retention.
func (c *Coverage) lossOf(p coverage.Part, class string, s lostStore) *clusterpb.AcceptedLoss {
	loss := &clusterpb.AcceptedLoss{
		Ring: p.RingID(), Tenant: class, Store: uint32(s.store), Departed: c.st.IsGivenUp(s.store),
		BeginMs: p.Period.Begin, EndMs: p.Period.End, NoticedMs: s.noticed,
	}
	if p.Lost != nil && (p.Kind == coverage.Unreported || c.st.Holder(s.store) == nil) {
		lost := c.st.Reach()(coverage.PeriodOf(p.Lost.GetSinceMs(), p.Lost.GetTimeMs()))
		loss.Tenant = ""
		loss.BeginMs = -coverage.FarTime
		loss.EndMs = max(p.Period.End, lost.End)
	}
	return loss
}

// willRepair reports whether a store will fetch at least some of its missing samples in a period.
func (c *Coverage) willRepair(gap storePeriod, unprovable []storePeriod) bool {
	return c.st.Holder(gap.store) != nil && !slices.ContainsFunc(unprovable, func(p storePeriod) bool { return p.store == gap.store && p.Begin <= gap.Begin && gap.End <= p.End })
}

// IsProblem reports whether the finding makes the cluster unhealthy.
func (f *Finding) IsProblem() bool { return f.Kind >= Repairing }

// String describes the finding in one line.
func (f *Finding) String() string {
	samples, stores := f.samples(), f.storeNames()
	switch f.Kind {
	case Lost:
		if f.deleted {
			return fmt.Sprintf("%s may be lost, which blocks copying and removals until the deletion is final: too few replicas remain without %s", samples, stores)
		}
		return fmt.Sprintf("%s may be lost, and queries for them fail with 503: too few replicas remain without %s", samples, stores)
	case Unavailable:
		return fmt.Sprintf("queries for %s fail with 503 until these nodes respond: %s", samples, stores)
	case Repairing:
		return fmt.Sprintf("%s are under-replicated until the repair finishes (missing: %s): do not replace any disk before then", samples, stores)
	case Short:
	case Accepted:
		return fmt.Sprintf("%s may be incomplete, and query results carry a warning: the data loss on %s was accepted", samples, stores)
	}
	return fmt.Sprintf("%s are under-replicated and cannot be repaired (missing: %s)", samples, stores)
}

// samples describes the affected samples for a message, naming their tenants and time
// range.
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
			names = append(names, "stores that are no longer recorded in the control state")
		case f.st.Holder(n) != nil:
			names = append(names, s.GetNode())
		case s.GetLost() == 0 && (s.GetBucketIsEnough() || len(s.GetCustodians()) > 0):
			names = append(names, fmt.Sprintf("the former store of %s (%s)", s.GetNode(), f.st.StoreLocation(n)))
		case f.st.Lost(n):
			names = append(names, "the lost data directory of "+s.GetNode())
		default:
			names = append(names, "the data directory of the removed node "+s.GetNode())
		}
	}
	return state.ShortList(slices.Compact(names))
}
