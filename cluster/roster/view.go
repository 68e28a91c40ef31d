package roster

import (
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/news"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// View is what a node was last told about all members, by the leader or by another.
type View struct {
	mu      sync.Mutex
	members []*clusterpb.Health
	heard   time.Time
	leader  string
	// list is the number of the leader's list, and whole when all of it was told.
	list  uint64
	whole time.Time
	Fresh time.Duration
}

// Take keeps the answer to a heartbeat, which came at now. It returns all members, which
// nobody may change.
func (v *View) Take(r *clusterpb.HeartbeatResponse, now time.Time) []*clusterpb.Health {
	v.mu.Lock()
	defer v.mu.Unlock()
	members := r.GetMembers()
	if r.GetChanges() {
		members = news.Merge(v.members, members, now.Sub(v.heard), v.Fresh)
	} else {
		v.whole = now
	}
	v.members, v.heard, v.leader, v.list = members, now, "", r.GetList()
	for _, h := range members {
		if h.GetRole() == state.RoleLeader {
			v.leader = h.GetReport().GetNode()
		}
	}
	return members
}

// Known is the number of the list that a leader need not repeat; 0: it is to tell all of it.
func (v *View) Known(leader string, now time.Time) uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	if leader != v.leader || now.Sub(v.whole) >= time.Duration(len(v.members))*news.WholeEvery {
		return 0
	}
	return v.list
}

// Members are copies of what was told, with the time since then added to the contacts.
func (v *View) Members(now time.Time) []*clusterpb.Health {
	v.mu.Lock()
	defer v.mu.Unlock()
	out := make([]*clusterpb.Health, 0, len(v.members))
	for _, h := range v.members {
		h = proto.CloneOf(h)
		if h.GetLastContactMs() >= 0 {
			h.LastContactMs += now.Sub(v.heard).Milliseconds()
		}
		out = append(out, h)
	}
	return out
}

// Leader is the leader's name; "" if none was told, or longer than limit ago.
func (v *View) Leader(now time.Time, limit time.Duration) (string, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if now.Sub(v.heard) > limit {
		return "", false
	}
	return v.leader, v.leader != ""
}
