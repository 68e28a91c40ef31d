package state

import (
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// CheckSpecLimits refuses a value of a tenant that is above its maximum, and names the maximum with its unit. Apply
// refuses the same values, but its text is hashed and cannot be improved. prefix stands before the field's name.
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
	return nil
}
