package coverage

import (
	"cmp"
	"math"
	"slices"
	"sync"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Planner chooses the stores that receive copies (the copy targets) for the
// under-replicated epochs in a control state.
type Planner struct {
	st  *state.State
	now int64
	// oldestTenant returns the revision at which the oldest tenant with data was created.
	oldestTenant func() uint64
}

// NewPlanner returns a Planner for a state. now is the cluster time in Unix milliseconds.
func NewPlanner(st *state.State, now int64) *Planner {
	return &Planner{st, now, sync.OnceValue(func() uint64 {
		oldest := uint64(math.MaxUint64)
		st.WalkTenantsWithData(func(t *clusterpb.Tenant) { oldest = min(oldest, t.GetIncarnation()) })
		return oldest
	})}
}

// maxAssignments is the maximum number of epochs in one AssignTargets command.
const maxAssignments = 1 << 14

// Assign returns the command that chooses the stores to which a ring's under-replicated closed
// epochs are copied, or nil if no epoch needs copying.
func (p *Planner) Assign(r *state.Ring) *clusterpb.AssignTargets {
	lacking := false
	for s := range r.Table.Spans() {
		lacking = lacking || s.Closed != 0 && p.LacksTargets(r, s)
	}
	if !lacking {
		return nil
	}
	cmd := &clusterpb.AssignTargets{Ring: r.Spec.GetId()}
	for e := range r.Table.Past() {
		if e.Closed == 0 || len(cmd.GetEpochs()) == maxAssignments {
			continue
		}
		a := &clusterpb.Assignment{Slot: uint32(e.Slot), To: e.To}
		for _, s := range p.newTargets(r, &ring.Span{Replicas: e.Replicas, Quorum: e.Quorum, Targets: e.Targets, Others: e.Others, Slots: []int{e.Slot}, Closed: e.Closed}) {
			a.Stores = append(a.Stores, uint32(s))
		}
		if len(a.GetStores()) > 0 {
			cmd.Epochs = append(cmd.Epochs, a)
		}
	}
	return cmd
}

// LacksTargets reports whether a group of epochs will need copying to another store once it is
// closed.
func (p *Planner) LacksTargets(r *state.Ring, s *ring.Span) bool { return len(p.newTargets(r, s)) > 0 }

// newTargets returns the additional stores to which a group of epochs must be copied. It
// chooses them for the group's first slot.
func (p *Planner) newTargets(r *state.Ring, s *ring.Span) (added []ring.Store) {
	holders := s.Holders()
	staying := slices.DeleteFunc(slices.Clone(holders), func(st ring.Store) bool { return !p.Stays(s, st) })
	departed := len(staying) < len(holders)
	if s.Need() == 0 {
		return nil
	}
	if len(s.Others) > 0 {
		// While the nodes of a restored cluster return, the first ones would get all slots.
		awaited := slices.DeleteFunc(slices.Clone(staying), func(st ring.Store) bool { return p.st.Store(st).GetAwaited() == 0 })
		if len(awaited) >= s.Quorum {
			return nil
		}
		// The replicas are unknown, so only targets count as copies.
		staying = slices.DeleteFunc(staying, func(st ring.Store) bool { return s.Assigned(st) == 0 })
	}
	// Reads need every replica of an epoch with a write quorum of one, which a recovery may also have assumed.
	needsAll := s.Closed != 0 && s.Quorum == 1 && r.Quorum() > 1
	if departed || needsAll || len(staying) < r.RF() {
		added = p.missingCopies(r, s, staying, departed)
	}
	if target := p.zoneTarget(r, s, staying, added); target != 0 {
		added = append(added, target)
	}
	if len(added) > 0 && !departed && p.IsEmpty(s) {
		return nil
	}
	return added
}

// IsEmpty reports whether a group of epochs has no samples, because it closed before the oldest tenant
// was created.
func (p *Planner) IsEmpty(s *ring.Span) bool {
	return p.oldestTenant() > cmp.Or(s.Closed, math.MaxUint64-1)
}

// zoneTarget returns a target outside the zone whose failure would make closed epochs unreadable although
// they tolerate the failure of any one node, or 0. It prefers a replica, which has nearly all samples
// already. It returns 0 if new samples depend on that zone too.
func (p *Planner) zoneTarget(r *state.Ring, s *ring.Span, staying, added []ring.Store) ring.Store {
	holders := slices.Compact(slices.Sorted(slices.Values(slices.Concat(staying, added))))
	zoneOf := func(st ring.Store) string { return p.st.Holder(st).GetZone() }
	tolerance := func(stores []ring.Store) int {
		replicas := slices.DeleteFunc(slices.Clone(stores), func(st ring.Store) bool { return s.Assigned(st) != 0 || slices.Contains(added, st) })
		return len(stores) - len(replicas) + max(0, len(replicas)-s.Need()+1) - 1
	}
	for _, h := range holders {
		if s.Closed == 0 || zoneOf(h) == "" {
			continue
		}
		outside := slices.DeleteFunc(slices.Clone(holders), func(st ring.Store) bool { return zoneOf(st) == zoneOf(h) })
		if tolerance(outside) >= 0 || tolerance(holders) < 1 ||
			!r.Deleted() && len(slices.DeleteFunc(p.st.Eligible(r), func(n ring.Node) bool { return n.Zone == zoneOf(h) })) < r.Quorum() {
			continue
		}
		for _, st := range append(outside, p.bestTarget(r, s.Slots[0], holders)) {
			if m := p.st.Holder(st); state.Eligible(m) && !state.IsAway(m) && m.GetZone() != zoneOf(h) {
				return st
			}
		}
	}
	return 0
}

// missingCopies returns the targets that restore the replication factor of a group of epochs, given its
// holders that stay, and whether any holder has departed.
func (p *Planner) missingCopies(r *state.Ring, s *ring.Span, staying []ring.Store, departed bool) (added []ring.Store) {
	replicas := slices.DeleteFunc(slices.Clone(staying), func(st ring.Store) bool { return s.Assigned(st) != 0 })
	for len(staying) < r.RF() {
		target := p.bestTarget(r, s.Slots[0], staying)
		if target == 0 {
			break
		}
		staying, added = append(staying, target), append(added, target)
	}
	// A sample may have been stored on a departed replica and on too few of the remaining replicas.
	// If no additional node is needed or available, let the remaining replicas copy from each
	// other, until the epoch has at least one copy on a target and tolerates as many node failures
	// as a new epoch.
	for len(replicas) > 0 {
		targets := len(staying) - len(replicas)
		if (targets > 0 || !departed) && targets+max(0, len(replicas)-s.Need()+1) >= min(r.Quorum(), len(staying)) {
			break
		}
		if state.Eligible(p.st.Holder(replicas[0])) {
			added = append(added, replicas[0])
		}
		replicas = replicas[1:]
	}
	return added
}

// Stays reports whether a store that has, or is copying, a group of epochs still counts as a copy
// of them, so that no other store has to copy them in its place.
//
// A node that is being removed counts until it has uploaded its blocks, so that the targets' copies
// need no upload. There are two exceptions, which are replaced immediately. One is a node that keeps
// the blocks of departed stores: it cannot finish leaving until those are copied, possibly to
// itself. The other is a node that was copying as a target, which it does not continue.
func (p *Planner) Stays(span *ring.Span, store ring.Store) bool {
	m, s, recoveries := p.st.Holder(store), p.st.Store(store), p.st.Cluster().GetLostHistory()
	switch {
	case span.Assigned(store) != 0 && (m.GetState() == clusterpb.MemberState_REMOVING || s.GetBucketIsEnough()):
		return false
	case p.st.BucketIsEnough(store):
		return true
	case m == nil: // after a cluster is restored from a snapshot, its nodes have a day to rejoin, unless their loss is accepted
		accepted := slices.ContainsFunc(p.st.Cluster().GetAcceptedLosses(), func(l *clusterpb.AcceptedLoss) bool { return l.GetStore() == uint32(store) })
		return !accepted && s.GetAwaited() != 0 && s.GetLost() == 0 && len(recoveries) > 0 && p.now-recoveries[len(recoveries)-1].GetTimeMs() < state.Day
	case m.GetState() == clusterpb.MemberState_REMOVING:
		return s.GetEmptied() == 0 && len(p.st.StoresKeptBy(store)) == 0
	default:
		return !state.IsAway(m) || p.now-m.GetChangedMs() < state.Day
	}
}

// bestTarget chooses a store to copy a slot to, other than the stores that already have its
// samples, or returns 0 if none is eligible. It prefers a zone without a copy, and then a current
// replica of the slot, which keeps the copying as balanced as the ring.
func (p *Planner) bestTarget(r *state.Ring, slot int, holders []ring.Store) (best ring.Store) {
	bestRank := -1
	members := p.st.Members()
	for i := range members {
		m := members[(i+slot)%len(members)]
		store, listed := state.StoreOf(m.GetStore()), r.Deleted() || len(r.Spec.GetNodes()) == 0 || slices.Contains(r.Spec.GetNodes(), m.GetName())
		if !listed || !state.Eligible(m) || state.IsAway(m) || slices.Contains(holders, store) {
			continue
		}
		rank := 0
		if !slices.ContainsFunc(holders, func(h ring.Store) bool { return m.GetZone() != "" && p.st.Holder(h).GetZone() == m.GetZone() }) {
			rank += 2
		}
		if r.Table.At(slot).Replicas.Has(store) {
			rank++
		}
		if rank > bestRank {
			best, bestRank = store, rank
		}
	}
	return best
}
