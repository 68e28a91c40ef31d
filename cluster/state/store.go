package state

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Custody returns the revision at which one store's node became custodian of another
// store; false if it is none. A custodian is a node that an older release has given the blocks of
// a departed node. It answers reads for them until they have been backfilled.
func (s *memberSet) Custody(of, custodian ring.Store) (since uint64, ok bool) {
	st := s.Store(of)
	i := slices.Index(st.GetCustodians(), uint32(custodian))
	if i < 0 || i >= len(st.GetCustody()) {
		return 0, false
	}
	return st.GetCustody()[i], true
}

// StoresKeptBy are the stores whose blocks this store's node keeps for others, or is about
// to receive.
func (s *memberSet) StoresKeptBy(custodian ring.Store) []*clusterpb.Store {
	var out []*clusterpb.Store
	for _, st := range s.stores {
		if slices.Contains(st.GetCustodians(), uint32(custodian)) {
			out = append(out, st)
		}
	}
	return out
}

// BucketIsEnough says whether a store leaves or has left without a replacement of its copies.
func (s *memberSet) BucketIsEnough(n ring.Store) bool {
	st := s.Store(n)
	return st.GetBucketIsEnough() || s.Holder(n).GetDeparture().GetBucketIsEnough() && st.GetInBucket()
}

// StoreLocation says in words where the data of a store is.
func (s *State) StoreLocation(n ring.Store) string {
	st := s.Store(n)
	var nodes []string
	for _, c := range st.GetCustodians() {
		nodes = append(nodes, s.Store(StoreOf(c)).GetNode())
	}
	switch {
	case st == nil:
		return "unknown"
	case s.Holder(n) != nil:
		return "on " + st.GetNode()
	case len(nodes) > 0:
		return "kept by " + strings.Join(nodes, ", ")
	case st.GetLost() == 0 && s.Supports(Backfill) && !st.GetBucketIsEnough():
		return "replaced by copies on other nodes"
	case st.GetLost() == 0 && st.GetInBucket():
		return "in the bucket only: ask the Store Gateway"
	default:
		return "lost"
	}
}

// StoreUse is what still binds a store to the rings.
type StoreUse struct {
	// Slots counts the slots that it holds. Open counts the ended epochs with it that are
	// not closed, in which writes may still begin.
	Slots, Open int
	// Ring is the name of one ring with such slots or epochs.
	Ring string
	// Past says whether an ended epoch has the store, so that reads may ask for it.
	Past bool
}

// StoreUse counts over all rings what binds the store.
func (s *ringSet) StoreUse(n ring.Store) StoreUse {
	var d StoreUse
	for _, r := range s.rings {
		before := d.Slots + d.Open
		d.Slots += r.Table.Held()[n]
		for ep := range r.Table.Past() {
			if !ep.Replicas.Has(n) {
				continue
			}
			d.Past = true
			if ep.Closed == 0 {
				d.Open++
			}
		}
		if d.Slots+d.Open > before {
			d.Ring = r.Spec.GetName()
		}
	}
	return d
}

// Stores are all stores that the cluster has ever had, by number.
func (s *memberSet) Stores() []*clusterpb.Store { return s.stores }

// Store is the store of that number; nil if there is none.
func (s *memberSet) Store(n ring.Store) *clusterpb.Store {
	if i := int(n) - 1; i >= 0 && i < len(s.stores) && s.stores[i].GetNumber() == uint32(n) {
		return s.stores[i] // they are numbered from 1 on
	}
	if i, ok := findStore(s.stores, uint32(n)); ok {
		return s.stores[i]
	}
	return nil
}

// StoreByID is the store of a data directory; nil if the cluster has never seen it.
func (s *memberSet) StoreByID(id []byte) *clusterpb.Store {
	for _, st := range s.stores {
		if bytes.Equal(st.GetId(), id) {
			return st
		}
	}
	return nil
}

// Lost says whether the store was given up, so that its samples will not come back. An
// unknown store counts as lost.
func (s *memberSet) Lost(n ring.Store) bool {
	st := s.Store(n)
	return st == nil || st.GetLost() != 0
}

// Holder is the member that has this store now; nil if none has.
func (s *memberSet) Holder(n ring.Store) *clusterpb.Member {
	m := s.Member(s.Store(n).GetNode())
	if m == nil || m.GetStore() != uint32(n) {
		return nil
	}
	return m
}

func findStore(list []*clusterpb.Store, number uint32) (int, bool) {
	return slices.BinarySearchFunc(list, number, func(st *clusterpb.Store, n uint32) int {
		return cmp.Compare(st.GetNumber(), n)
	})
}
