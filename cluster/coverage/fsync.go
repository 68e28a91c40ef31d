package coverage

import (
	"github.com/muster-metrics/muster/cluster/state"
)

// survivedPowerCuts reports whether power cuts are a part's only fault, and the replicas had fsynced
// every acknowledged sample of the tenant before them.
func (v View) survivedPowerCuts(p Part) bool {
	t := v.State.TenantWithData(v.Tenant)
	if p.Verdict != PowerCut || t.GetFsync() == nil {
		return false
	}
	// A target records a power cut only if it may have lost samples, so such a target proves nothing.
	p.Targets = nil
	if p.verdict(func(r Replica) Level { return r.Level }) != PowerCut {
		return false
	}
	for _, s := range p.Stores(Cut, Fetched) {
		for _, c := range v.Copies(s) {
			for _, g := range c.Gaps {
				if g.Touches(p.Period) && !state.SurvivesPowerCut(v.State, t, g.WrittenFrom) {
					return false
				}
			}
		}
	}
	return true
}
