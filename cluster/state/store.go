package state

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Custody returns the revision at which the second store became a custodian of the first, and false
// if it is not one. A custodian is a node to which an older release gave a departed node's blocks.
// It serves reads of those blocks until they are copied.
func (s *memberSet) Custody(of, custodian ring.Store) (since uint64, ok bool) {
	st := s.Store(of)
	i := slices.Index(st.GetCustodians(), uint32(custodian))
	if i < 0 || i >= len(st.GetCustody()) {
		return 0, false
	}
	return st.GetCustody()[i], true
}

// StoresKeptBy returns the departing or departed stores whose blocks the given store keeps, or is
// about to receive.
func (s *memberSet) StoresKeptBy(custodian ring.Store) []*clusterpb.Store {
	var out []*clusterpb.Store
	for _, st := range s.stores {
		if slices.Contains(st.GetCustodians(), uint32(custodian)) {
			out = append(out, st)
		}
	}
	return out
}

// BucketIsEnough reports whether a store is being or was removed without copying, relying on the
// bucket instead.
func (s *memberSet) BucketIsEnough(n ring.Store) bool {
	st := s.Store(n)
	return st.GetBucketIsEnough() || s.Holder(n).GetDeparture().GetBucketIsEnough() && st.GetInBucket()
}

// StoreLocation returns a human-readable description of where a store's data is.
func (s *State) StoreLocation(n ring.Store) string {
	if st := s.Store(n); isAwaited(st, st.GetNode()) && s.Holder(n) == nil {
		return "missing since the cluster was restored or recovered"
	}
	return s.eventLocation(n)
}

// eventLocation is like StoreLocation for events, whose texts cannot change.
func (s *State) eventLocation(n ring.Store) string {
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
	case st.GetLost() == 0 && s.Supports(featureCopying) && !st.GetBucketIsEnough():
		return "replaced by copies on other nodes"
	case st.GetLost() == 0 && st.GetInBucket():
		return "in the bucket only: ask the Store Gateway"
	default:
		return "lost"
	}
}

// LastDeparture returns the latest revision at which the members may have lost uploaded blocks, because a
// store was emptied for its removal or lost, or the cluster was recovered.
func (s *State) LastDeparture() (revision uint64) {
	for _, st := range s.Stores() {
		revision = max(revision, st.GetEmptied(), st.GetLost(), st.GetAwaited())
	}
	return revision
}

// StoreUse describes how the rings still depend on a store.
type StoreUse struct {
	// Slots is the number of slots that the store holds. Open is the number of the store's epochs that
	// have ended but are not closed yet, so that writes may still start in them.
	Slots, Open int
	// Ring is the name of one ring in which the store has slots or open epochs.
	Ring string
	// Past is true if an ended epoch includes the store, so reads may still need it.
	Past bool
}

// StoreUse returns how all rings together depend on a store.
func (s *ringSet) StoreUse(n ring.Store) StoreUse {
	var d StoreUse
	for _, r := range s.rings {
		before := d.Slots + d.Open
		d.Slots += r.Table.Held()[n]
		for ep := range r.Table.Past() {
			if !ep.Replicas.Has(n) && !slices.Contains(ep.Others, n) {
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

// Stores returns all stores that the cluster has ever had, sorted by number.
func (s *memberSet) Stores() []*clusterpb.Store { return s.stores }

// Store returns the store with the given number, or nil.
func (s *memberSet) Store(n ring.Store) *clusterpb.Store {
	if i := int(n) - 1; i >= 0 && i < len(s.stores) && s.stores[i].GetNumber() == uint32(n) {
		return s.stores[i] // fast path: stores are numbered consecutively from 1
	}
	if i, ok := findStore(s.stores, uint32(n)); ok {
		return s.stores[i]
	}
	return nil
}

// StoreByID returns the store with the given data directory ID, or nil.
func (s *memberSet) StoreByID(id []byte) *clusterpb.Store {
	for _, st := range s.stores {
		if bytes.Equal(st.GetId(), id) {
			return st
		}
	}
	return nil
}

// Lost reports whether a store was declared permanently lost. An unknown store counts as lost.
func (s *memberSet) Lost(n ring.Store) bool {
	st := s.Store(n)
	return st == nil || st.GetLost() != 0
}

// Holder returns the member that currently owns a store, or nil.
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
