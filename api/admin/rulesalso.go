package admin

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// rulesAlsoWarnings describes the access through rules.also after a PUT of a tenant that leads from st to next.
func rulesAlsoWarnings(st, next *state.State, id string) []string {
	w := warnings{subject: "tenant " + id + ": "}
	old := st.Tenant(id)
	var unknown, added []string
	for _, other := range state.RulesAlso(next.Tenant(id)) {
		if other != state.AllTenants && next.Tenant(other) == nil {
			unknown = append(unknown, other)
		}
		if !state.RulesRead(old, other) {
			added = append(added, other)
		}
	}
	if len(unknown) > 0 {
		w.addf("rules.also names tenants that do not exist, which the rules skip until they are created: %s", state.ShortList(unknown))
	}
	if len(added) > 0 && len(next.RuleFiles(id)) > 0 {
		w.addf("its existing rules will also read %s, and their input series have the label %s; check their sums and joins",
			state.ShortList(added), next.Settings().GetTenantLabel())
	}
	if old == nil {
		w.checkListedBy(next, id)
	}
	w.checkSelfService(next, next.Tenant(id))
	return w.lines
}

// checkListedBy names the other tenants whose rules.also lists a new tenant, perhaps since a deleted tenant had its ID.
func (w *warnings) checkListedBy(st *state.State, id string) {
	var readers []string
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if slices.Contains(state.RulesAlso(t), id) {
			readers = append(readers, t.GetId())
		}
		return true
	})
	if len(readers) > 0 {
		w.addf("the rules of %s can read it, because their rules.also lists its ID", state.ShortList(readers))
	}
}

func (w *warnings) checkSelfService(st *state.State, t *clusterpb.Tenant) {
	if also := state.RulesAlso(t); len(also) > 0 && st.RuleOptions(t).SelfService {
		w.addf("with rules.self_service, whoever edits its rules can copy the series of the tenants in rules.also: %s", state.ShortList(also))
	}
}

// defaultSelfServiceWarnings names the tenants with rules.also that get rules.self_service from the settings of next.
func defaultSelfServiceWarnings(st, next *state.State) []string {
	var w warnings
	next.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if len(state.RulesAlso(t)) > 0 && !st.RuleOptions(t).SelfService {
			w.subject = "tenant " + t.GetId() + ": "
			w.checkSelfService(next, t)
		}
		return true
	})
	return w.lines
}
