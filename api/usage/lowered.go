package usage

import (
	"context"
	"fmt"
	"strconv"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
)

// maxLoweredWarnings limits the warnings for a change that affects many tenants.
const maxLoweredWarnings = 10

// excessEffects describes the effect of each limit on a tenant that exceeds it.
var excessEffects = map[string]string{
	"active_series":         "existing series continue, and new series are refused",
	"new_series_per_second": "new series above this rate are refused",
	"rules":                 "existing rules continue, and further rules are refused",
	"samples_per_second":    "writes above this rate are refused",
}

// LoweredLimitWarnings returns a warning for each limit that the change from st to next lowers below the usage of a
// tenant, or of any tenant if id is "".
func (r *Reporter) LoweredLimitWarnings(ctx context.Context, st, next *state.State, id string) (warnings []string) {
	ids := tenantsWithLowerLimits(st, next, id)
	if len(ids) == 0 {
		return nil
	}
	_, uses, _ := r.sumUsages(ctx, st, listQuery{Tenants: ids})
	sortUsages(uses, sorts["series"])
	for _, u := range uses {
		before := measuredLimits(st, u)
		for i, l := range measuredLimits(next, u) {
			if isLower(l.Of, before[i].Of) && l.Used > float64(l.Of) {
				warnings = append(warnings, fmt.Sprintf("tenant %s: limits.%s changes from %s to %d, below the current usage of %s: %s",
					u.Tenant, l.Limit, limitText(before[i].Of), l.Of, strconv.FormatFloat(l.Used, 'f', -1, 64), excessEffects[l.Limit]))
			}
		}
	}
	if more := len(warnings) - maxLoweredWarnings; more > 0 {
		return append(warnings[:maxLoweredWarnings], fmt.Sprintf("%d more limits fall below their tenant's usage", more))
	}
	return warnings
}

// measuredLimits returns the limits for which a tenant's usage is known.
func measuredLimits(st *state.State, u *tenantUsage) []Limit {
	set := st.TenantConfig(st.Tenant(u.Tenant)).Limits
	rules := Limit{Limit: "rules", Of: set.Rules}
	for _, f := range st.RuleFiles(u.Tenant) {
		rules.Used += float64(f.GetRules())
	}
	return append(loadLimits(set, u), rules)
}

func tenantsWithLowerLimits(st, next *state.State, id string) (ids []string) {
	add := func(t *clusterpb.Tenant) bool {
		if after := next.Tenant(t.GetId()); t != nil && after != nil && anyLower(next.TenantConfig(after).Limits, st.TenantConfig(t).Limits) {
			ids = append(ids, t.GetId())
		}
		return true
	}
	if id == "" {
		st.WalkTenants("", add)
	} else {
		add(st.Tenant(id))
	}
	return ids
}

func anyLower(is, was limits.Values) bool {
	return isLower(is.ActiveSeries, was.ActiveSeries) || isLower(is.NewSeriesPerSecond, was.NewSeriesPerSecond) ||
		isLower(is.SamplesPerSecond, was.SamplesPerSecond) || isLower(is.Rules, was.Rules)
}

// isLower compares two limits, of which 0 means unlimited.
func isLower(is, was int64) bool { return is > 0 && (was == 0 || is < was) }

func limitText(limit int64) string {
	if limit == 0 {
		return "no limit"
	}
	return strconv.FormatInt(limit, 10)
}
