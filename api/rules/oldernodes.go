package rules

import (
	"strings"

	"github.com/muster-metrics/muster/api/cause"
)

// delayCausesOfOlderNode derives the causes of a group's delay from the wording of releases up to 0.7.0, which send no codes.
func delayCausesOfOlderNode(delay string) (causes cause.Set) {
	if strings.Contains(delay, "held, because") {
		causes = append(causes, cause.AlertsHeld)
	}
	if strings.Contains(delay, "recording rules wait") {
		causes = append(causes, cause.RecordingWaits)
	}
	if len(causes) == 0 && delay != "" {
		return cause.Set{cause.Other}
	}
	return causes
}
