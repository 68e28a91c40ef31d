package clusterstatus

import "github.com/muster-metrics/muster/cluster/state"

// timeText formats Unix milliseconds as RFC 3339. It returns "" for 0.
func timeText(ms int64) string {
	if ms == 0 {
		return ""
	}
	return state.TimeText(ms)
}
