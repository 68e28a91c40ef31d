package clusterstatus

import (
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// IgnoredLabelsOf returns the setting ignored_external_labels.
func IgnoredLabelsOf(st *state.State) []string {
	return append([]string{}, st.Settings().GetIgnoredExternalLabels().GetNames()...)
}

// addExternalLabels warns of the external labels that other systems' blocks add to series, unless they are ignored.
func (o *Status) addExternalLabels(st *state.State, healths []*clusterpb.Health) {
	ignored := IgnoredLabelsOf(st)
	var tenants, all []string
	for _, added := range listerOf(healths).GetCatalogue().GetSummary().GetAddedLabels() {
		names := slices.DeleteFunc(slices.Clone(added.GetNames()), func(name string) bool { return slices.Contains(ignored, name) })
		if len(names) > 0 {
			tenants = append(tenants, "tenant "+added.GetTenant()+": "+strings.Join(names, ", "))
			all = append(all, names...)
		}
	}
	if len(all) == 0 || !slices.ContainsFunc(healths, readsBucket) {
		return
	}
	if len(tenants) > maxNamedTenants {
		tenants = append(tenants[:maxNamedTenants], "more tenants")
	}
	slices.Sort(all)
	command := "muster settings set ignored_external_labels=" + strings.Join(slices.Concat(ignored, slices.Compact(all)), ",")
	o.warn(alarmExternalLabels, []Step{{When: "if no label tells different series apart", Command: command}},
		"other systems' blocks add external labels to series (%s), so samples that muster also has count twice; add the labels that only identify those systems to the setting ignored_external_labels",
		strings.Join(tenants, "; "))
}
