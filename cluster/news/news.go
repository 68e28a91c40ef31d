// Package news builds the member health list that the leader returns in heartbeat responses.
//
// Building the full list for every heartbeat would cost time quadratic in the number of members, so
// the leader caches the list (News). A member receives the full list periodically (WholeEvery). In
// between it receives only the changed entries and merges them into its own list (Merge).
package news

import (
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// listEvery, multiplied by the number of members, is how often the leader rebuilds the health
	// list. This keeps the cost independent of the cluster size.
	listEvery = 250 * time.Microsecond
	// WholeEvery multiplied by the number of members is how often a follower requests the full
	// health list instead of a delta. With up to 100 members, every heartbeat response has the full
	// list.
	WholeEvery = 10 * time.Millisecond
)

// News caches the leader's latest member health list. The zero value is an empty cache.
type News struct {
	mu   sync.Mutex
	made time.Time
	// number is the version of the latest health list, and lastRemoval is the version in
	// which a member was last removed. Versions are based on timestamps, so that two leaders never
	// use the same version.
	number, lastRemoval uint64
	all                 []*clusterpb.Health
	changed             []uint64 // for each member in the health list, the list version in which its status last changed
	conditions          map[string]condition
}

// condition is the part of a member's health whose changes are sent in deltas. Statistics that
// change constantly are sent only in full lists.
type condition struct {
	live, ready, refuses, serves, stalls                bool
	role, reason, trouble, diverged, disputed, impaired string
	incarnation, process                                uint64
	address                                             int64
	changed                                             uint64
}

func conditionOf(h *clusterpb.Health, fresh time.Duration) condition {
	r := h.GetReport()
	return condition{
		live: health.HeardWithin(h, fresh), ready: r.GetReady(), refuses: r.GetRefusesSamples(),
		role: h.GetRole(), reason: r.GetNotReadyReason(), trouble: r.GetStorageTrouble(), diverged: h.GetDiverged(), disputed: h.GetDisputed(),
		incarnation: r.GetIncarnation(), process: r.GetProcess(), address: r.GetAddressStamp(),
		serves: r.GetServes(), stalls: r.GetGuards().GetStalledMs() > fresh.Milliseconds(), impaired: h.GetImpaired().GetReason(),
	}
}

// Tell returns the member health entries to send to a node that already has the given version of
// the list: the entries that changed since then and the node's own entry, or all entries if no
// delta can be built. The caller must not modify them.
func (n *News) Tell(node string, known uint64, now time.Time, fresh time.Duration, list func() []*clusterpb.Health) (members []*clusterpb.Health, number uint64, changes bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if now.Sub(n.made) >= time.Duration(len(n.all))*listEvery {
		n.renew(list(), now, fresh)
	}
	if known < n.lastRemoval || known > n.number {
		return n.all, n.number, false
	}
	for i, h := range n.all {
		if n.changed[i] > known || h.GetReport().GetNode() == node {
			members = append(members, h)
		}
	}
	return members, n.number, true
}

// renew replaces the cached list. The caller holds mu.
func (n *News) renew(all []*clusterpb.Health, now time.Time, fresh time.Duration) {
	n.number = max(n.number+1, uint64(now.UnixMicro()))
	was := n.conditions
	n.all, n.made, n.conditions, n.changed = all, now, make(map[string]condition, len(all)), make([]uint64, len(all))
	kept := 0
	for i, h := range all {
		name := h.GetReport().GetNode()
		c, old := conditionOf(h, fresh), was[name]
		if _, ok := was[name]; ok {
			kept++
		}
		c.changed = old.changed
		if c != old {
			c.changed = n.number
		}
		n.conditions[name], n.changed[i] = c, c.changed
	}
	if kept < len(was) || len(was) == 0 {
		n.lastRemoval = n.number
	}
}

// Merge applies a delta to an older health list. Unchanged members that were live stay live; for
// the rest, the time since their last contact advances. All lists are sorted by name.
func Merge(old, changes []*clusterpb.Health, since, fresh time.Duration) []*clusterpb.Health {
	out := make([]*clusterpb.Health, 0, len(old)+len(changes))
	for _, h := range old {
		name := h.GetReport().GetNode()
		for len(changes) > 0 && changes[0].GetReport().GetNode() < name {
			out, changes = append(out, changes[0]), changes[1:]
		}
		switch {
		case len(changes) > 0 && changes[0].GetReport().GetNode() == name:
			h, changes = changes[0], changes[1:]
		case h.GetLastContactMs() >= 0 && !health.HeardWithin(h, fresh):
			h = &clusterpb.Health{
				Report: h.GetReport(), Role: h.GetRole(), ClockOffsetMs: h.GetClockOffsetMs(), Diverged: h.GetDiverged(), Disputed: h.GetDisputed(),
				LastContactMs: h.GetLastContactMs() + since.Milliseconds(), FreshMs: h.GetFreshMs(), Impaired: h.GetImpaired(),
			}
		}
		out = append(out, h)
	}
	return append(out, changes...)
}
