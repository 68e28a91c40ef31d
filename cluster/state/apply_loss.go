package state

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// maxAcceptedLosses is the maximum number of operator-accepted data losses in the control state.
const maxAcceptedLosses = 4096

// AcceptedLosses returns the data losses that an operator has accepted for a store, ring and
// tenant. A loss that was accepted while the store still belonged to a member no longer applies
// once the entire store is lost.
func (s *State) AcceptedLosses(ringID uint64, tenant string, store ring.Store) (losses []*clusterpb.AcceptedLoss) {
	for _, l := range s.cluster.GetAcceptedLosses() {
		if l.GetStore() == uint32(store) && l.GetRing() == ringID && (l.GetTenant() == "" || l.GetTenant() == tenant) &&
			l.GetDeparted() == s.IsGivenUp(store) {
			losses = append(losses, l)
		}
	}
	return losses
}

// IsGivenUp reports whether a store was lost, or was removed without copying.
func (s *State) IsGivenUp(store ring.Store) bool {
	return s.Holder(store) == nil && (s.Lost(store) || s.Store(store).GetBucketIsEnough())
}

// acceptLoss records that an operator has accepted the loss of samples in some time ranges, so that
// queries for them no longer fail.
func acceptLoss(e *edit, c *clusterpb.AcceptLoss) (uint64, *clusterpb.Refusal) {
	if changesWithdrawals(c) {
		return 0, withdrawLosses(e, c)
	}
	if c.GetBlocksMs() != 0 {
		e.setCluster(func(cl *clusterpb.Cluster) { cl.AcceptedBlocksMs = c.GetBlocksMs() })
		e.setEvent("loss accepted", "", "blocks in the bucket")
	}
	if len(c.GetLosses()) == 0 {
		return 0, nil
	}
	all := slices.Clone(e.next.cluster.GetAcceptedLosses())
	var nodes []string
	for _, l := range c.GetLosses() {
		store := e.next.Store(StoreOf(l.GetStore()))
		switch {
		case l.GetBeginMs() > l.GetEndMs():
			return 0, Invalid("losses", "a loss from %d to %d ends before it begins", l.GetBeginMs(), l.GetEndMs())
		case store == nil && l.GetStore() != 0:
			return 0, NotFound("there is no store %d", l.GetStore())
		case l.GetRing() != 0 && e.next.RingByID(l.GetRing()) == nil:
			return 0, NotFound("there is no ring %d", l.GetRing())
		case l.GetTenant() != "" && e.next.TenantWithData(l.GetTenant()) == nil:
			return 0, NotFound("there is no tenant %s", Quote(l.GetTenant()))
		}
		if all = AddLoss(all, l); len(all) > maxAcceptedLosses {
			return 0, Unsafe("losses", "the cluster remembers at most %d accepted losses: delete tenants that have lost samples, or wait until their retention has passed", maxAcceptedLosses)
		}
		if store != nil && !slices.Contains(nodes, store.GetNode()) {
			nodes = append(nodes, store.GetNode())
		}
	}
	e.setCluster(func(cl *clusterpb.Cluster) { cl.AcceptedLosses = all })
	e.changed.Settings = true
	detail := Plural(len(c.GetLosses()), "period")
	if len(nodes) > 0 {
		detail = fmt.Sprintf("%s, on %s", detail, ShortList(nodes))
	}
	e.setEvent("loss accepted", "", detail)
	return 0, nil
}

// AddLoss adds an accepted data loss to a list, merging it with losses whose time ranges overlap or
// adjoin it. It modifies the list, but none of its elements.
func AddLoss(all []*clusterpb.AcceptedLoss, loss *clusterpb.AcceptedLoss) []*clusterpb.AcceptedLoss {
	merged := copyOf(loss)
	all = slices.DeleteFunc(all, func(l *clusterpb.AcceptedLoss) bool {
		same := l.GetRing() == loss.GetRing() && l.GetTenant() == loss.GetTenant() && l.GetStore() == loss.GetStore() && l.GetDeparted() == loss.GetDeparted()
		if !same || l.GetEndMs() < loss.GetBeginMs()-1 || loss.GetEndMs() < l.GetBeginMs()-1 {
			return false
		}
		merged.BeginMs, merged.EndMs = min(merged.GetBeginMs(), l.GetBeginMs()), max(merged.GetEndMs(), l.GetEndMs())
		merged.NoticedMs = max(merged.GetNoticedMs(), l.GetNoticedMs())
		return true
	})
	return append(all, merged)
}

// expireLosses drops the records of operator-accepted data losses that can no longer affect any
// query.
func expireLosses(e *edit, before int64) {
	all := e.next.cluster.GetAcceptedLosses()
	if len(all) == 0 {
		return
	}
	forEver := ringsForEver(e)
	kept := slices.DeleteFunc(slices.Clone(all), func(l *clusterpb.AcceptedLoss) bool {
		store := StoreOf(l.GetStore())
		switch {
		case l.GetTenant() != "" && e.next.Tenant(l.GetTenant()) == nil && e.next.Tombstone(l.GetTenant()) == nil:
			return true
		case store != 0 && e.next.Holder(store) == nil:
			use := e.next.StoreUse(store)
			if l.GetDeparted() != e.next.IsGivenUp(store) || !use.Past && use.Slots == 0 {
				return true
			}
		}
		return l.GetEndMs() < before && !forEver[l.GetRing()] && (l.GetRing() != 0 || len(forEver) == 0)
	})
	if len(kept) < len(all) {
		e.setCluster(func(cl *clusterpb.Cluster) { cl.AcceptedLosses = kept })
		e.changed.Settings = true
	}
}
