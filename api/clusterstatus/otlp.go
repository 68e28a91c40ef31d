package clusterstatus

import (
	"maps"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// otlpSubject names the tenant of a report about OTLP data.
func otlpSubject(id string) string {
	if id == "" {
		return "requests that are split by tenant"
	}
	return "tenant " + id
}

// exampleMetrics returns one metric for each tenant in a list of the live members' reports.
func exampleMetrics(healths []*clusterpb.Health, list func(*clusterpb.Report) []*clusterpb.TenantMetric) map[string]string {
	examples := map[string]string{}
	for _, h := range healths {
		if !alive(h) {
			continue
		}
		for _, m := range list(h.GetReport()) {
			examples[m.GetTenant()] = m.GetMetric()
		}
	}
	return examples
}

// addDeltas warns about tenants that send OTLP deltas.
func (o *Status) addDeltas(healths []*clusterpb.Health) {
	examples := exampleMetrics(healths, (*clusterpb.Report).GetDeltaMetrics)
	for i, id := range slices.Sorted(maps.Keys(examples)) {
		if i == maxNamedTenants {
			o.warn(alarmOTLP, nil, "more tenants send OTLP deltas; they are listed once the first %d are corrected", maxNamedTenants)
			return
		}
		o.warn(alarmOTLP, nil, "%s: OTLP metrics such as %q have delta temporality, so rate and increase cannot be used; "+
			"send cumulative data, for example with the collector's deltatocumulative processor, or query with sum_over_time", otlpSubject(id), examples[id])
	}
}

// addMergedScopes warns about tenants whose OTLP scopes write to the same series, unless they are promoted by now.
func (o *Status) addMergedScopes(st *state.State, healths []*clusterpb.Health) {
	examples := exampleMetrics(healths, (*clusterpb.Report).GetMergedScopes)
	maps.DeleteFunc(examples, func(id, _ string) bool { return st.TenantConfig(st.Tenant(id)).PromoteScopes })
	for i, id := range slices.Sorted(maps.Keys(examples)) {
		if i == maxNamedTenants {
			o.warn(alarmOTLP, nil, "OTLP scopes of more tenants are merged; those tenants are listed once the first %d are corrected", maxNamedTenants)
			return
		}
		command := "muster tenant set " + id + " --promote-scope-metadata"
		if id == "" {
			command = "muster settings set tenant_defaults.otlp.promote_scope_metadata=true"
		}
		o.warn(alarmOTLP, []Step{{When: "promotes the scopes to labels, which starts new series", Command: command}},
			"%s: different OTLP scopes are merged into the same series of %q; set otlp.promote_scope_metadata", otlpSubject(id), examples[id])
	}
}
