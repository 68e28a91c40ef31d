package clusterstatus

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/ruler/doubled"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// addDoubledMetrics warns of recorded metrics that a sender also writes, for the first few tenants.
func (o *Status) addDoubledMetrics(st *state.State, healths []*clusterpb.Health) {
	metrics := map[string][]string{}
	for _, h := range healths {
		for _, d := range h.GetReport().GetDoubledMetrics() {
			if alive(h) && len(st.RuleFiles(d.GetTenant())) > 0 {
				metrics[d.GetTenant()] = d.GetMetrics()
			}
		}
	}
	tenants := slices.Sorted(maps.Keys(metrics))
	for _, id := range tenants[:min(len(tenants), doubled.MaxTenants)] {
		o.warn(alarmDoubledMetrics, []Step{{When: "lists the tenant's rule groups", Command: "muster rules list --tenant " + id}}, "%s", DoubledText(id, metrics[id]))
	}
}

// DoubledText returns the warning that a sender also writes metrics that a tenant's rules record.
func DoubledText(tenant string, metrics []string) string {
	var names []string
	for _, name := range metrics[:min(len(metrics), doubled.MaxMetrics)] {
		names = append(names, quoteForAlarm(name))
	}
	list := strings.Join(names, ", ")
	if len(metrics) > len(names) {
		list += " and more"
	}
	return fmt.Sprintf("tenant %s: rules record %s, which a sender also writes, so sums can count both; "+
		"remove these rules from the sender, as in \"Move the rules\" in docs/move-to-muster.md", tenant, list)
}
