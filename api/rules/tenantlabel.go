package rules

import (
	"fmt"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// TenantLabelWarnings names the rules in valid files whose selectors require the tenant label, which only queries of
// several tenants add. isStored reports whether the tenant's series have a label of that name themselves.
func TenantLabelWarnings(st *state.State, tenant string, files []*clusterpb.RuleFile, isStored func(label string) bool) []string {
	if len(state.RulesAlso(st.Tenant(tenant))) > 0 {
		return nil
	}
	label := st.Settings().GetTenantLabel()
	if label == st.Settings().GetSplitTenantLabel() || relabelSets(st, tenant, label) { // SplitLabelWarnings covers the former
		return nil
	}
	var all findings
	for _, f := range files {
		uses := usesOf(f, label)
		if uses.isRecorded {
			return nil
		}
		all.add(f.GetNamespace(), uses.required, fmt.Sprintf("a rule reads only its own tenant, whose series do not have the label %s, so these rules select nothing", label),
			"run `muster tenant set "+tenant+" --rules-also TENANTS`, or remove the label from the selectors")
	}
	if len(all) == 0 || isStored(label) {
		return nil
	}
	return all.texts()
}
