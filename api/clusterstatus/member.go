package clusterstatus

import (
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// MemberState returns the name of a member's state in the API.
func MemberState(s clusterpb.MemberState) string {
	switch s {
	case clusterpb.MemberState_JOINING:
		return "joining"
	case clusterpb.MemberState_ACTIVE:
		return "active"
	case clusterpb.MemberState_DRAINING:
		return "draining"
	case clusterpb.MemberState_REMOVING:
		return "removing"
	default:
		return "unknown"
	}
}

// departureText summarizes a member's drain or removal in one line. It returns "" if the member is
// not leaving.
func departureText(st *state.State, m *clusterpb.Member, healths []*clusterpb.Health) string {
	name, now := m.GetName(), time.Now().UnixMilli()
	if d := health.DrainProgress(st, name, healths, now); d != nil {
		text := "draining since " + timeText(d.SinceMs)
		switch {
		case health.IsStoppedAfterDrain(st, m, healths):
			return "drained since " + timeText(d.SinceMs) + " and stopped; the drain ends when it restarts"
		case len(d.WaitsFor) > 0:
			return text + "; waits: " + strings.Join(d.WaitsFor, ", ")
		}
		return text + ", safe to stop"
	}
	if r := health.RemovalProgress(st, name, healths, now); r != nil {
		return "being removed since " + timeText(r.SinceMs) + ", " + r.String()
	}
	return ""
}
