package coverage

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// recoveries returns the parts of a period in which, because of a cluster recovery, the epochs do not
// show all stores that may have a tenant's samples.
func recoveries(st *state.State, t *clusterpb.Tenant, p ring.Period, reach ring.Reach) (out []Source) {
	for _, l := range st.Cluster().GetLostHistory() {
		lost := reach(PeriodOf(l.GetSinceMs(), l.GetTimeMs()))
		if stores, need := state.Unreported(l); need > 0 {
			unknown := lost
			if len(stores) == len(l.GetStores()) { // no report has shown the tenant's windows after the backup
				unknown.Begin = -FarTime
			}
			if common, ok := Intersect(p, unknown); ok {
				out = append(out, Source{Kind: Unreported, Period: common, Lost: l})
			}
		}
		common, ok := Intersect(p, lost)
		if !ok {
			continue
		}
		if !l.GetHasEpochs() {
			out = append(out, Source{Kind: Recovery, Period: common, Lost: l})
		}
		if slices.ContainsFunc(l.GetTenants(), func(lost *clusterpb.LostTenant) bool { return lost.GetId() == t.GetId() }) {
			out = append(out, Source{Kind: Unrecovered, Period: common})
		}
	}
	return out
}

// IsRecovered reports whether a period has a source of the kind Recovery.
func IsRecovered(st *state.State, p ring.Period) bool {
	return slices.ContainsFunc(recoveries(st, nil, p, st.Reach()), func(s Source) bool { return s.Kind == Recovery })
}

// MayLackTenants reports whether a recovery may have lost tenants that have samples from the given time on.
func MayLackTenants(st *state.State, mint int64) bool {
	return slices.ContainsFunc(recoveries(st, nil, PeriodOf(mint, FarTime), st.ReachOf(nil)), func(s Source) bool { return s.Kind == Unreported })
}

// judgeMembers judges a source of the kind Recovery. Every member must respond. After a restore, the
// nodes that have not returned must also be too few to have acknowledged a write among themselves.
func (v View) judgeMembers(s Source) (parts []Part) {
	var awaited []ring.Store
	for _, st := range v.State.Stores() {
		if n := state.StoreOf(st.GetNumber()); v.State.Holder(n) != nil {
			parts = v.split(parts, Part{Source: s, Need: 1}, n)
		} else if st.GetAwaited() == s.Lost.GetBefore() {
			awaited = append(awaited, n)
		}
	}
	if slices.ContainsFunc(v.State.Rings(), func(r *state.Ring) bool { return r.Quorum() <= len(awaited) }) {
		parts = v.split(parts, Part{Source: s, Need: len(awaited)}, awaited...)
	}
	return parts
}

// judgeReports judges a source of the kind Unreported. A member that may still report counts as silent,
// and any other missing report as a lost store.
func (v View) judgeReports(s Source) []Part {
	unreported, need := state.Unreported(s.Lost)
	var stores []ring.Store
	for _, one := range unreported {
		stores = append(stores, state.StoreOf(one.GetNumber()))
	}
	v.Copies = func(of ring.Store) []Copy {
		if v.State.Holder(of) == nil || state.FormerStore(s.Lost, uint32(of)).GetReported() {
			return nil
		}
		return []Copy{{Node: of, Silent: true}}
	}
	return v.split(nil, Part{Source: s, Need: need}, stores...)
}
