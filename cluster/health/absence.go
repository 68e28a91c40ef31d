package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// RecentContact returns the maximum time since the leader's last contact with a member that may
// receive slots. The value is Timing.Fresh, which the leader includes in each member's health: 3s
// in production.
func RecentContact(healths ...*clusterpb.Health) time.Duration {
	for _, h := range healths {
		if ms := h.GetFreshMs(); ms > 0 {
			return time.Duration(ms) * time.Millisecond
		}
	}
	return timing.DefaultFresh
}

// ContactTimeout returns how long a member may be out of contact with the leader before the cluster
// counts as unhealthy: 10s in production.
func ContactTimeout(healths ...*clusterpb.Health) time.Duration {
	return RecentContact(healths...) * 10 / 3
}

// Of returns the health of the named member. It never returns nil: an unknown member has a
// LastContactMs of -1.
func Of(healths []*clusterpb.Health, name string) *clusterpb.Health {
	for _, h := range healths {
		if h.GetReport().GetNode() == name {
			return h
		}
	}
	return &clusterpb.Health{Report: &clusterpb.Report{Node: name}, LastContactMs: -1}
}

// HeardWithin reports whether the leader's last contact with a member was at most maxAge ago.
func HeardWithin(h *clusterpb.Health, maxAge time.Duration) bool {
	return h.GetLastContactMs() >= 0 && h.GetLastContactMs() <= maxAge.Milliseconds()
}

// AbsentOrDraining returns a function that treats members as unavailable if they are impaired, are draining or
// have been out of contact with the leader for longer than RecentContact.
func AbsentOrDraining(healths []*clusterpb.Health) state.Absence {
	return absentOrDrainingFor(healths, RecentContact(healths...))
}

// absentOrDrainingFor returns a function that treats members as unavailable if they are impaired, are draining or
// have been out of contact with the leader for longer than maxAge.
func absentOrDrainingFor(healths []*clusterpb.Health, maxAge time.Duration) state.Absence {
	return Impaired(healths).OrElse(NotHeardFor(healths, maxAge)).OrElse(state.Draining)
}

// NotHeardFor returns a function that treats members as unavailable if they have been out of
// contact with the leader for longer than maxAge. Draining members count as available, because they
// accept writes until they stop.
func NotHeardFor(healths []*clusterpb.Health, maxAge time.Duration) state.Absence {
	byName := map[string]*clusterpb.Health{}
	for _, h := range healths {
		byName[h.GetReport().GetNode()] = h
	}
	return func(m *clusterpb.Member) string {
		h := byName[m.GetName()]
		switch ms := h.GetLastContactMs(); {
		case h == nil || ms < 0:
			return "has not responded to the leader"
		case ms > maxAge.Milliseconds():
			return fmt.Sprintf("has not responded for %s", (time.Duration(ms) * time.Millisecond).Round(time.Second))
		default:
			return ""
		}
	}
}

// RefusingSamples returns a function that treats members as unavailable if they refuse samples,
// usually because their disk or memory is full. Such members still serve reads and vote.
func RefusingSamples(healths []*clusterpb.Health) state.Absence {
	why := map[string]string{}
	for _, h := range healths {
		if r := h.GetReport(); r.GetRefusesSamples() {
			why[r.GetNode()] = cmp.Or(r.GetStorageTrouble(), "refuses samples")
		}
	}
	return func(m *clusterpb.Member) string { return why[m.GetName()] }
}

// RefusingShares is like RefusingSamples, but omits members that are short of memory and still store the writes
// that other members receive. Their slots must be able to move to a new node.
func RefusingShares(healths []*clusterpb.Health) state.Absence {
	return RefusingSamples(slices.DeleteFunc(slices.Clone(healths), func(h *clusterpb.Health) bool {
		return h.GetReport().GetMemoryShortage().GetAcceptsShares()
	}))
}

// replaying returns a function that treats members as unavailable while they replay
// their WALs. Such members serve no queries and cannot yet report which samples they are missing.
func replaying(healths []*clusterpb.Health) state.Absence {
	isReplaying := map[string]bool{}
	for _, h := range healths {
		isReplaying[h.GetReport().GetNode()] = h.GetReport().GetReplaying()
	}
	return func(m *clusterpb.Member) string {
		if isReplaying[m.GetName()] {
			return "is replaying its WAL"
		}
		return ""
	}
}
