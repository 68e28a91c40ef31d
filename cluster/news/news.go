// Package news is what the leader tells each member of the others with every heartbeat.
//
// A list of all members for each heartbeat of each of them would grow with the square of their
// number. So the leader makes a list for many answers (News). A member gets all of it now and
// then (WholeEvery), and in between what has changed, which it adds to the list that it has
// (Merge).
package news

import (
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// listEvery is how often the leader lists how all members are, for each member: the work
	// does not grow with their number.
	listEvery = 250 * time.Microsecond
	// WholeEvery is how old the list of another node may be, for each member, until it asks for
	// the whole one again. In between it hears what has changed. With up to a hundred members
	// each heartbeat brings the whole list.
	WholeEvery = 10 * time.Millisecond
)

// News has the leader's newest list of the members. The zero value has none.
type News struct {
	mu   sync.Mutex
	made time.Time
	// number is that of the newest list, and whole that of the last one without a member that
	// was in the one before. They begin at a time, so that no two leaders use one number.
	number, whole uint64
	all           []*clusterpb.Health
	changed       []uint64 // the list in which a member's condition was new, in the order of all
	conditions    map[string]condition
}

// condition is what others hear at once of a member. Figures that change all the time are in
// whole lists only.
type condition struct {
	live, ready, refuses                      bool
	role, reason, trouble, diverged, disputed string
	incarnation, process                      uint64
	address                                   int64
	changed                                   uint64
}

func conditionOf(h *clusterpb.Health, fresh time.Duration) condition {
	r := h.GetReport()
	return condition{
		live: health.HeardWithin(h, fresh), ready: r.GetReady(), refuses: r.GetRefusesSamples(),
		role: h.GetRole(), reason: r.GetNotReadyReason(), trouble: r.GetStorageTrouble(), diverged: h.GetDiverged(), disputed: h.GetDisputed(),
		incarnation: r.GetIncarnation(), process: r.GetProcess(), address: r.GetAddressStamp(),
	}
}

// Tell is the answer to a node that has the list of that number: the members that have changed
// since, and the node itself; or all members, if it has none. Nobody may change them.
func (n *News) Tell(node string, known uint64, now time.Time, fresh time.Duration, list func() []*clusterpb.Health) (members []*clusterpb.Health, number uint64, changes bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if now.Sub(n.made) >= time.Duration(len(n.all))*listEvery {
		n.renew(list(), now, fresh)
	}
	if known < n.whole || known > n.number {
		return n.all, n.number, false
	}
	for i, h := range n.all {
		if n.changed[i] > known || h.GetReport().GetNode() == node {
			members = append(members, h)
		}
	}
	return members, n.number, true
}

// renew takes a newer list. mu is held.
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
		if c.changed = old.changed; c != old {
			c.changed = n.number
		}
		n.conditions[name], n.changed[i] = c, c.changed
	}
	if kept < len(was) || len(was) == 0 {
		n.whole = n.number
	}
}

// Merge returns an older list with the members that have changed since. The others are as they
// were: live, or silent for longer. All lists are in the order of the names.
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
				LastContactMs: h.GetLastContactMs() + since.Milliseconds(), FreshMs: h.GetFreshMs(),
			}
		}
		out = append(out, h)
	}
	return append(out, changes...)
}
