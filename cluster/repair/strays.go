package repair

import (
	"maps"
	"slices"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// A store may hold samples that belong to no recorded epoch, because the clock was ahead when the
// store was given a slot, or because a cluster recovery lost the epoch. Queries still find these
// stray samples, since they read that store. Before the store is removed, the stores that copy
// its data therefore also fetch their slots for the time before the epoch, and all slots for the
// time affected by a recovery.

// stray describes, for one block time range, the slots of a ring in which a store that is about to be
// deleted may hold samples that belong to no recorded epoch.
type stray struct {
	ring  *state.Ring
	store ring.Store
	// all describes the slots as a synthetic epoch, so that they can be copied like a real
	// one. The uncovered field is a subset of it: it omits the slots for which the store to be deleted
	// already has a real epoch that covers the time range.
	all, uncovered *ring.Span
}

// isDeparting reports whether a store is still readable but is going to be deleted.
func isDeparting(st *state.State, s ring.Store) bool {
	return st.Holder(s).GetState() == clusterpb.MemberState_REMOVING || len(st.Store(s).GetCustodians()) > 0
}

// straysOf returns the slots in which stores that are about to be deleted may hold samples that belong
// to no recorded epoch. The store given as self must copy these slots too, for the given time
// window.
func straysOf(st *state.State, self ring.Store, window ring.Period) (strays []stray) {
	reach, recovered := st.Reach(), coverage.IsRecovered(st, window)
	for _, r := range st.AllRings() {
		slots := map[ring.Target]map[int]bool{} // slots to fetch, keyed by departing store and copy assignment
		for s := range r.Table.Spans() {
			if s.Assigned(self) == 0 || reach(s.Written).End < window.Begin && !recovered {
				continue
			}
			for _, holder := range slices.DeleteFunc(s.Holders(), func(h ring.Store) bool { return h == self || !isDeparting(st, h) }) {
				k := ring.Target{Store: holder, Revision: s.Assigned(self)}
				if slots[k] == nil {
					slots[k] = map[int]bool{}
				}
				for _, slot := range s.Slots {
					slots[k][slot] = true
				}
				for slot := 0; recovered && slot < r.Table.Slots(); slot++ {
					slots[k][slot] = true
				}
			}
		}
		for k, set := range slots {
			all := ring.Span{Replicas: ring.SetOf(k.Store), Targets: []ring.Target{{Store: self, Revision: k.Revision}}, Slots: slices.Sorted(maps.Keys(set))}
			uncovered, reached := all, r.Table.WrittenTo(coverage.Always, func(s *ring.Span) bool { return s.Holds(k.Store) && st.ReachOf(nil)(s.Written).Touches(window) })
			uncovered.Slots = slices.DeleteFunc(slices.Clone(all.Slots), reached.Has)
			strays = append(strays, stray{r, k.Store, &all, &uncovered})
		}
	}
	return strays
}

// strayFaults returns an incomplete time range for each set of slots that has not been fetched yet
// from a store that is about to be deleted, and in which that store may hold samples of the tenant
// that belong to no recorded epoch. The sources argument lists where a query would read the tenant's
// samples in this time window.
func (f *holderFetch) strayFaults(t *clusterpb.Tenant, sources []coverage.Source, view coverage.View) (faults []fault) {
	window, key := periodOf(f.minutes), keyOf(t)
	if retention := f.st.TenantConfig(t).Retention; retention > 0 && window.End < f.cfg.EarliestTime().UnixMilli()-retention {
		return nil
	}
	for _, s := range f.strays {
		if !slices.ContainsFunc(view.Copies(s.store), func(c coverage.Copy) bool { return c.Silent }) {
			continue
		}
		for _, route := range coverage.Routes(f.st, t, window) {
			if route.Ring != s.ring {
				continue
			}
			table, span := route.Table(), s.all
			if slices.ContainsFunc(sources, func(source coverage.Source) bool { return source.Kind == coverage.Epochs && source.Table() == table }) {
				span = s.uncovered
			}
			if route.Shards != nil {
				span = &ring.Span{Replicas: span.Replicas, Targets: span.Targets, Slots: table.Shards().Of(span.Slots)}
			}
			for _, wanted := range f.wanted(key, span) {
				if period, ok := coverage.Intersect(wanted, window); ok && len(span.Slots) > 0 {
					faults = append(faults, fault{key, table, span, span.Assigned(f.self), period, coverage.Unavailable, f.silentNodes(view, s.store)})
				}
			}
		}
	}
	return faults
}
