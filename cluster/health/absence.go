package health

import (
	"cmp"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// RecentContact returns how recently the leader must have heard from a member that may receive
// slots. It is Timing.Fresh, which the leader sends with the health of each member: 3s in production.
func RecentContact(healths ...*clusterpb.Health) time.Duration {
	for _, h := range healths {
		if ms := h.GetFreshMs(); ms > 0 {
			return time.Duration(ms) * time.Millisecond
		}
	}
	return timing.DefaultFresh
}

// ContactTimeout returns how recently the leader has heard from every member of a healthy
// cluster: 10s in production.
func ContactTimeout(healths ...*clusterpb.Health) time.Duration {
	return RecentContact(healths...) * 10 / 3
}

// Of is what is known of a member; never nil.
func Of(healths []*clusterpb.Health, name string) *clusterpb.Health {
	for _, h := range healths {
		if h.GetReport().GetNode() == name {
			return h
		}
	}
	return &clusterpb.Health{Report: &clusterpb.Report{Node: name}, LastContactMs: -1}
}

// HeardWithin says whether a member was heard at most so long ago.
func HeardWithin(h *clusterpb.Health, long time.Duration) bool {
	return h.GetLastContactMs() >= 0 && h.GetLastContactMs() <= long.Milliseconds()
}

// AbsentOrDraining returns the check for members that the leader has not heard from within
// RecentContact, or that drain.
func AbsentOrDraining(healths []*clusterpb.Health) state.Absence {
	return absentOrDrainingFor(healths, RecentContact(healths...))
}

// absentOrDrainingFor returns the check for members that the leader has not heard from for so
// long, or that drain.
func absentOrDrainingFor(healths []*clusterpb.Health, long time.Duration) state.Absence {
	return NotHeardFor(healths, long).OrElse(state.Draining)
}

// NotHeardFor returns the check for members that the leader has not heard from for so long. A
// member that drains passes: it stores what it is sent until it stops.
func NotHeardFor(healths []*clusterpb.Health, long time.Duration) state.Absence {
	heard := map[string]*clusterpb.Health{}
	for _, h := range healths {
		heard[h.GetReport().GetNode()] = h
	}
	return func(m *clusterpb.Member) string {
		h := heard[m.GetName()]
		switch ms := h.GetLastContactMs(); {
		case h == nil || ms < 0:
			return "has not been heard by the leader"
		case ms > long.Milliseconds():
			return fmt.Sprintf("was last heard %s ago", (time.Duration(ms) * time.Millisecond).Round(time.Second))
		default:
			return ""
		}
	}
}

// RefusingSamples returns the check for members that refuse samples, mostly because of a full
// disk. Such members still answer reads and vote.
func RefusingSamples(healths []*clusterpb.Health) state.Absence {
	why := map[string]string{}
	for _, h := range healths {
		if r := h.GetReport(); r.GetRefusesSamples() {
			why[r.GetNode()] = cmp.Or(r.GetStorageTrouble(), "refuses samples")
		}
	}
	return func(m *clusterpb.Member) string { return why[m.GetName()] }
}

// replaying returns the check for members that still read their logs. They answer no query, and do not
// know what they lack.
func replaying(healths []*clusterpb.Health) state.Absence {
	reads := map[string]bool{}
	for _, h := range healths {
		reads[h.GetReport().GetNode()] = h.GetReport().GetReplaying()
	}
	return func(m *clusterpb.Member) string {
		if reads[m.GetName()] {
			return "is reading its logs"
		}
		return ""
	}
}
