package state

import (
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// CheckSpecLimits refuses a tenant setting above its maximum, with a message that includes the
// unit. Apply refuses the same values, but its message is hashed and cannot be changed. prefix is
// prepended to the field name. It also checks the options for rules, so that a URL with a password never
// enters the Raft log.
func CheckSpecLimits(prefix string, s *clusterpb.TenantSpec) *clusterpb.Refusal {
	for _, f := range specFields(s) {
		switch {
		case f.value == nil || *f.value <= f.most:
		case strings.HasPrefix(f.name, "limits."):
			return Invalid(prefix+f.name, "%s%s must be at most %d; 0 means no limit", prefix, f.name, f.most)
		default:
			return Invalid(prefix+f.name, "%s%s must be at most %dd", prefix, f.name, f.most/Day)
		}
	}
	return checkRuleOptions(prefix+"rules.", s.GetRules())
}
